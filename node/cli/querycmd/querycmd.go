// Package querycmd has the commands for inventory, queries and compliance.
package querycmd

import "fleet/node/cli/flagdef"

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	ASFF, Evidence, List, Patches, Schema, Strict flagdef.Bool

	Limit flagdef.Int

	Type flagdef.List

	AwsAccount, AwsRegion, Host, Since flagdef.String
}]()
