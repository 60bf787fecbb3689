//go:build !planted_redirect

package pkgexport

import "fleet/node/spec/exportspec"

// sendsCredentials reports whether a host's repository gets this machine's credentials.
func (x *Export) sendsCredentials(repo exportspec.RPMRepository, s *exportspec.Sources) bool {
	return x.own.mayUseCredentials(repo, s.Variables)
}
