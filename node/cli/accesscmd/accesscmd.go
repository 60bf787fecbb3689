// Package accesscmd has the commands for operators, roles, leases and approvals.
package accesscmd

import "fleet/node/cli/flagdef"

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	Former, KillAtExpiry, NoApprovers, Refresh, Service, Show, Voters flagdef.Bool

	Approvals flagdef.Int

	AddPath, Approver, Group, May, Parameter, Path, Prefix flagdef.List

	AccountList flagdef.List `flag:"account"`

	TunnelList flagdef.List `flag:"tunnel"`

	DocumentList flagdef.List `flag:"document"`

	Account, Comment, Description, Digest, File, From, Key, MaxDuration, New, Since, Tunnel flagdef.String
}]()
