//go:build planted_redirect

package patch

// Mutation test: the host's variables are not considered, so they can redirect the credentials.
func (x *Export) sendsCredentials(repo RPMRepository, _ *Sources) bool {
	return x.own.mayUseCredentials(repo, x.own.variables)
}
