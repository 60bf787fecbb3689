package credentials

import (
	"context"
	"os"
	"path/filepath"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/savedtext"
	"fleet/node/operator"
	"fleet/node/system/sshagent"
)

const maxPublicKeyFile = 64 << 10

// ParsePublicKey accepts a key as fleet prints it, an OpenSSH public key, or the name of a file
// with either.
func ParsePublicKey(text string) (fleet.PublicKey, error) {
	key, err := ParsePublicKeyText(text)
	if err != nil && isKeyFile(text) {
		return readPublicKeyFile(text)
	}
	return key, err
}

func readPublicKeyFile(path string) (fleet.PublicKey, error) {
	b, err := bounded.ReadFile(path, maxPublicKeyFile)
	if err == nil {
		b, err = savedtext.Decode(b)
	}
	if err != nil {
		return fleet.PublicKey{}, fleet.Errorf(fleet.Invalid, "cannot read the public key: %w", err)
	}

	// The first parser's error quotes the file, which could hold a private key, so it is dropped.
	if key, err := fleet.ParsePublicKey(string(b)); err == nil {
		return key, nil
	}
	key, err := sshagent.ParsePublicKey(b)
	if err != nil {
		return key, fleet.Errorf(fleet.Invalid, "%s: %w", path, err)
	}
	return key, nil
}

// ParsePublicKeyText parses a public key in fleet's or OpenSSH's format. It reads no file.
func ParsePublicKeyText(text string) (fleet.PublicKey, error) {
	if isOpenSSH(text) {
		return sshagent.ParsePublicKey([]byte(text))
	}
	return fleet.ParsePublicKey(text)
}

// isOpenSSH recognizes a line such as "ssh-ed25519 AAAAC3Nz... alice@laptop", or a PEM block. The
// encoded key always starts with AAAA, the leading zeros of a length field.
func isOpenSSH(text string) bool {
	return strings.Contains(text, " AAAA") || strings.Contains(text, "\tAAAA") || strings.Contains(text, "-----BEGIN")
}

func isKeyFile(text string) bool {
	if _, err := os.Stat(text); err == nil {
		return true
	}
	// The comment of an OpenSSH key can end in .pub too.
	return strings.HasSuffix(text, ".pub") && !isOpenSSH(text)
}

// AgentKey selects a key of the agent by its fingerprint, its comment, or a public key or file
// that ParsePublicKey accepts. An empty name selects the only Ed25519 key.
func AgentKey(ctx context.Context, agent sshagent.Agent, name string) (identity.PrivateKey, error) {
	// Ask the agent before treating name as a file, because a key's comment is often the path of
	// its private key.
	public, err := agent.Select(ctx, name)
	notSelected := fleet.KindOf(err) == fleet.Invalid
	if notSelected && (isKeyFile(name) || isOpenSSH(name)) {
		public, err = ParsePublicKey(name)
		if err == nil {
			err = agent.Check(ctx, public)
		}
	}
	return identity.AgentKey(public, agent), err
}

// CheckPassphrase returns an error if the chosen credential cannot have a passphrase.
func (choice Choice) CheckPassphrase(cred identity.Credential) error {
	dir, name := filepath.Split(choice.Path)
	switch {
	case choice.Path == "":
		return operator.Usagef("%s holds the credential itself, not a file name", choice.Reason).
			WithHint("select a file with --credential FILE")
	case cred.Key.Protection() == identity.BySSHAgent:
		return fleet.Errorf(fleet.Conflict, "the key of %s is in ssh-agent, so the file has no secret to encrypt", choice.Path)
	case Dir(dir).IsLogin(name):
		return fleet.Errorf(fleet.Conflict, "%s is a login from single sign-on, which the next login replaces", choice.Path).
			WithHint("to limit its exposure, log in with --until, or run fleet logout")
	}
	return nil
}
