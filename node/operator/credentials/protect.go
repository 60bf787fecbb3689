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
	if key, err := ParsePublicKeyText(text); err == nil || !isKeyFile(text) {
		return key, err
	}

	b, err := bounded.ReadFile(text, maxPublicKeyFile)
	if err == nil {
		b, err = savedtext.Decode(b)
	}
	if err != nil {
		return fleet.PublicKey{}, fleet.Errorf(fleet.Invalid, "cannot read the public key: %w", err)
	}

	key, err := fleet.ParsePublicKey(string(b))
	if err != nil { // drop this error, which quotes the file
		key, err = sshagent.ParsePublicKey(b)
	}
	if err != nil {
		return key, fleet.Errorf(fleet.Invalid, "%s: %w", text, err)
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
	public, err := agent.Select(ctx, name) // first, because a comment is often the private key's path
	if fleet.KindOf(err) == fleet.Invalid && (isKeyFile(name) || isOpenSSH(name)) {
		if public, err = ParsePublicKey(name); err == nil {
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
