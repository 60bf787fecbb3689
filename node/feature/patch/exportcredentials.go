//go:build !planted_redirect

package patch

// sendsCredentials reports whether a host's repository gets this machine's credentials.
func (x *Export) sendsCredentials(repo RPMRepository, s *Sources) bool {
	return x.own.mayUseCredentials(repo, s.Variables)
}
