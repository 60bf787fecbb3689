package sshagent

import (
	"bytes"
	"crypto/ed25519"

	"golang.org/x/crypto/ssh"

	"fleet/node/fleet"
)

// ParsePublicKey parses one Ed25519 key in the format of a .pub file. Errors do not quote the
// text, which may be a private key.
func ParsePublicKey(text []byte) (fleet.PublicKey, error) {
	key, _, options, rest, err := ssh.ParseAuthorizedKey(text)
	_, _, _, _, restErr := ssh.ParseAuthorizedKey(rest)
	hasSecondKey := restErr == nil

	var problem string
	switch {
	case bytes.Contains(text, []byte("PRIVATE KEY-----")):
		problem = "this is a private key; use its .pub file"
	case err != nil:
		problem = `expected a public key such as "ssh-ed25519 AAAA... comment"`
	case hasSecondKey:
		problem = "expected one public key, but found several"
	case len(options) > 0:
		problem = "remove the text before the key type: fleet does not enforce authorized_keys options"
	default:
		return publicKey(key)
	}
	return fleet.PublicKey{}, fleet.Errorf(fleet.Invalid, "%s", problem)
}

// publicKey accepts only keys that make plain Ed25519 signatures. A FIDO key (sk-ssh-ed25519)
// signs a structure of its own instead of the message.
func publicKey(key ssh.PublicKey) (fleet.PublicKey, error) {
	parsed, _ := ssh.ParsePublicKey(key.Marshal()) //nolint:errcheck // nil for an unknown type, which is rejected below
	if plain, ok := parsed.(ssh.CryptoPublicKey); ok && parsed.Type() == ssh.KeyAlgoED25519 {
		if public := fleet.PublicKey(plain.CryptoPublicKey().(ed25519.PublicKey)); !public.IsZero() {
			return public, nil
		}
	}
	return fleet.PublicKey{}, fleet.Errorf(fleet.Invalid, "this %.40s key cannot make the plain Ed25519 signatures that fleet requires", key.Type()).
		WithHint("use a key of type ssh-ed25519; create one with: ssh-keygen -t ed25519")
}
