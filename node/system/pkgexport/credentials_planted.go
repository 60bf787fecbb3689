//go:build planted_redirect

package pkgexport

import "fleet/node/spec/exportspec"

// Mutation test: the host's variables are not considered, so they can redirect the credentials.
func (x *Export) sendsCredentials(repo exportspec.RPMRepository, _ *exportspec.Sources) bool {
	return x.own.mayUseCredentials(repo, x.own.variables)
}
