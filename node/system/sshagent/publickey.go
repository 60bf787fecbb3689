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
	if bytes.Contains(text, []byte("PRIVATE KEY-----")) {
		return fleet.PublicKey{}, fleet.Errorf(fleet.Invalid, "this is a private key; use its .pub file")
	}
	key, _, options, rest, err := ssh.ParseAuthorizedKey(text)
	if err != nil {
		return fleet.PublicKey{}, fleet.Errorf(fleet.Invalid, `expected a public key such as "ssh-ed25519 AAAA... comment"`)
	}

	// Comments and blank lines can follow the key, but a second key cannot.
	if _, _, _, _, err := ssh.ParseAuthorizedKey(rest); err == nil {
		return fleet.PublicKey{}, fleet.Errorf(fleet.Invalid, "expected one public key, but found several")
	}
	if len(options) > 0 {
		return fleet.PublicKey{}, fleet.Errorf(fleet.Invalid, "remove the text before the key type: fleet does not enforce authorized_keys options")
	}
	return publicKey(key)
}

// publicKey accepts only keys that make plain Ed25519 signatures. A FIDO key (sk-ssh-ed25519)
// signs a structure of its own instead of the message.
func publicKey(key ssh.PublicKey) (fleet.PublicKey, error) {
	// A key that an SSH agent lists is only a blob, so parse it to get at the key material.
	parsed, err := ssh.ParsePublicKey(key.Marshal())
	if err != nil {
		return fleet.PublicKey{}, errUnusableKey(key)
	}
	plain, ok := parsed.(ssh.CryptoPublicKey)
	if !ok || parsed.Type() != ssh.KeyAlgoED25519 {
		return fleet.PublicKey{}, errUnusableKey(key)
	}

	public := fleet.PublicKey(plain.CryptoPublicKey().(ed25519.PublicKey))
	if public.IsZero() {
		return fleet.PublicKey{}, errUnusableKey(key)
	}
	return public, nil
}

func errUnusableKey(key ssh.PublicKey) error {
	return fleet.Errorf(fleet.Invalid, "this %.40s key cannot make the plain Ed25519 signatures that fleet requires", key.Type()).
		WithHint("use a key of type ssh-ed25519; create one with: ssh-keygen -t ed25519")
}
