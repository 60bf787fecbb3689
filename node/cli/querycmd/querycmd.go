// Package querycmd has the commands for inventory, queries and compliance.
package querycmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	ASFF, Evidence, List, Patches, Schema, Strict kit.Bool

	Limit kit.Int

	Type kit.List

	AwsAccount, AwsRegion, Host, Since kit.String
}]()
