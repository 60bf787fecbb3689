// Package commandcmd has the commands for running commands on hosts, their history, and file copies.
package commandcmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Count, Delete, Failed, Hosts, IgnoreCase, InvertMatch, Recursive, Stderr kit.Bool

	Last, Limit kit.Int

	ExcludeHosts kit.List
	ExcludeFiles kit.Raw

	Bwlimit, Comment, Format, Mode, Operator, Since, Status, Step, User kit.String

	NodeString kit.String `flag:"node"`
}]()
