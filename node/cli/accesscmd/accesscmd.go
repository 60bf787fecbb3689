// Package accesscmd has the commands for operators, roles, leases and approvals.
package accesscmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	Former, KillAtExpiry, NoApprovers, Refresh, Service, Show, Voters kit.Bool

	Approvals kit.Int

	Approver, May, Parameter, Path, Prefix kit.List

	AccountList kit.List `flag:"account"`

	TunnelList kit.List `flag:"tunnel"`

	DocumentList kit.List `flag:"document"`

	Account, Comment, Description, Digest, File, From, Key, MaxDuration, New, Tunnel kit.String
}]()
