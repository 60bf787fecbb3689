// Package sshagent signs with Ed25519 keys in an ssh-agent.
//
// Each request has its own connection, so requests can run concurrently and a restarted agent
// is found again. Failures are of kind Denied, which no caller retries or mistakes for an
// unreachable fleet.
package sshagent

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"fleet/node/fleet"
)

// SocketVariable is the environment variable that names the agent's socket.
const SocketVariable = "SSH_AUTH_SOCK"

const (
	answerTimeout = 30 * time.Second // enough to enter a PIN
	waitingAfter  = time.Second
)

// Agent is an ssh-agent. It implements identity.Agent.
type Agent struct {
	Socket  string // the value of SocketVariable
	Waiting func() // called when a request takes longer than a second; may be nil
}

// call runs f with a new connection.
func (a Agent) call(ctx context.Context, f func(agent.Agent) error) error {
	socket := cmp.Or(a.Socket, defaultSocket)
	if socket == "" {
		return fleet.Errorf(fleet.Denied, "cannot use ssh-agent: %s is not set", SocketVariable).
			WithHint("start an agent and add your key with ssh-add; with sudo, use --preserve-env=%s", SocketVariable)
	}

	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()

	err := a.exchange(ctx, socket, f)
	switch {
	case err == nil:
		return nil
	case errors.Is(ctx.Err(), context.Canceled):
		return fmt.Errorf("wait for ssh-agent: %w", context.Cause(ctx))
	case ctx.Err() != nil:
		return fleet.Errorf(fleet.Denied, "ssh-agent did not answer within %s", time.Since(began).Round(time.Second)).
			WithHint("it may be waiting for a confirmation, a PIN or a touch; check it with: ssh-add -l")
	case fleet.KindOf(err) == fleet.Other:
		return fleet.Errorf(fleet.Denied, "cannot use ssh-agent at %s: %v", socket, err).
			WithHint("start the agent, or correct %s; check it with: ssh-add -l", SocketVariable)
	}
	return err
}

// exchange connects to socket and runs f, which it interrupts when ctx is done.
func (a Agent) exchange(ctx context.Context, socket string, f func(agent.Agent) error) error {
	conn, err := dial(ctx, socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()

	if a.Waiting != nil {
		timer := time.AfterFunc(waitingAfter, a.Waiting)
		defer timer.Stop()
	}
	return f(agent.NewClient(conn))
}

// Sign returns the plain Ed25519 signature of msg.
func (a Agent) Sign(ctx context.Context, key fleet.PublicKey, msg []byte) (signature []byte, err error) {
	err = a.call(ctx, func(client agent.Agent) error {
		signed, err := client.Sign(sshKey(key), msg)
		if err == nil {
			signature = signed.Blob
			return nil
		}
		// The protocol has one failure message for every cause.
		if err := requireKey(client, key); err != nil {
			return err
		}
		return fleet.Errorf(fleet.Denied, "ssh-agent refused to sign with key %s", Fingerprint(key)).
			WithHint("confirm the request, or insert and unlock the device; a key added with ssh-add -h can sign only SSH logins")
	})
	return signature, err
}

// Check returns an error unless the agent offers the key. It requests no signature.
func (a Agent) Check(ctx context.Context, key fleet.PublicKey) error {
	return a.call(ctx, func(client agent.Agent) error { return requireKey(client, key) })
}

// requireKey returns an error unless the agent lists the key.
func requireKey(client agent.Agent, key fleet.PublicKey) error {
	keys, err := list(client)
	if err != nil {
		return err
	}
	isKey := func(k *agent.Key) bool { return ssh.FingerprintSHA256(k) == Fingerprint(key) }
	if !slices.ContainsFunc(keys, isKey) {
		return fleet.Errorf(fleet.Denied, "ssh-agent does not hold key %s", Fingerprint(key)).
			WithHint("add it with ssh-add, or insert its device; list the agent's keys with: ssh-add -l")
	}
	return nil
}

// list returns at least one key. A locked agent reports an empty list.
func list(client agent.Agent) ([]*agent.Key, error) {
	keys, err := client.List()
	if err == nil && len(keys) == 0 {
		return nil, fleet.Errorf(fleet.Denied, "ssh-agent is locked or holds no keys").
			WithHint("unlock it with ssh-add -X, or add your key with ssh-add")
	}
	return keys, err
}

// Select returns the agent's Ed25519 key whose fingerprint or comment is name. An empty name
// selects the only one.
func (a Agent) Select(ctx context.Context, name string) (fleet.PublicKey, error) {
	var keys []*agent.Key
	err := a.call(ctx, func(client agent.Agent) (err error) {
		keys, err = list(client)
		return err
	})
	if err != nil {
		return fleet.PublicKey{}, err
	}

	var listing strings.Builder // all keys, for error messages
	var found []fleet.PublicKey
	var unusable error // why the last rejected match cannot be used
	for _, k := range keys {
		fingerprint := ssh.FingerprintSHA256(k)
		fmt.Fprintf(&listing, "\n%s %.40s %.80q", fingerprint, k.Type(), k.Comment)

		named := name == k.Comment || name == fingerprint || "SHA256:"+name == fingerprint
		if name != "" && !named {
			continue
		}
		if name == "" && strings.HasPrefix(k.Comment, RootKeyComment) {
			unusable = errors.New("a root key cannot be an operator's key")
			continue
		}

		public, err := publicKey(k)
		if err != nil {
			unusable = err
			continue
		}
		if !slices.Contains(found, public) {
			found = append(found, public)
		}
	}

	const hint = "select one by its fingerprint, comment or .pub file with --ssh-key"
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		err = fleet.Errorf(fleet.Invalid, "ssh-agent holds %d matching Ed25519 keys:%s", len(found), &listing).WithHint(hint)
	case unusable != nil:
		err = fleet.Errorf(fleet.Invalid, "%w; ssh-agent holds:%s", unusable, &listing)
	default:
		err = fleet.Errorf(fleet.Invalid, "ssh-agent has no key that matches %.80q; it holds:%s", name, &listing).WithHint(hint)
	}
	return fleet.PublicKey{}, err
}

// RootKeyComment starts the comment of an exported root key. The fleet's name follows.
const RootKeyComment = "root key of fleet "

func sshKey(key fleet.PublicKey) ssh.PublicKey {
	public, _ := ssh.NewPublicKey(ed25519.PublicKey(key[:])) //nolint:errcheck // fails only for a wrong length
	return public
}

// Fingerprint returns the key's fingerprint as ssh-add -l prints it.
func Fingerprint(key fleet.PublicKey) string { return ssh.FingerprintSHA256(sshKey(key)) }
