package identity

import (
	"errors"
	"strings"

	"fleet/node/lib/wire"
)

// IsJoinToken reports whether text starts like a join token.
func IsJoinToken(text string) bool { return strings.HasPrefix(strings.TrimSpace(text), tokenPrefix) }

// detectSecretKind names the kind of secret that a user passed in place of another, or returns "".
func detectSecretKind(b []byte) string {
	var credential credentialFile
	var root rootKeyFile
	switch text := string(b); {
	case IsJoinToken(text):
		return "a join token"
	case IsActivationCode(text):
		return "an activation code"
	case strings.Contains(text, "AGE-SECRET-KEY-"):
		return "a key for backups or recordings"
	case strings.HasPrefix(text, "-----BEGIN"):
		return "a PEM key or certificate"
	case wire.StrictJSON(b, &root) == nil && len(root.Certificate) > 0:
		return "a root key"
	case wire.StrictJSON(b, &credential) == nil && credential.Operator != "":
		return "an operator credential"
	}
	return ""
}

// explainWrongKind replaces a parser's error if the content is another kind of secret.
func explainWrongKind(b []byte, err error) error {
	if kind := detectSecretKind(b); kind != "" {
		return errors.New("it contains " + kind + " instead")
	}
	return err
}
