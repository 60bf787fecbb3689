package openssh

// This file gives ssh a password. ssh reads one only from a terminal or from an "askpass" program, so
// the fleet binary acts as that program. It relays each prompt over a socket in a private directory
// to the process that started ssh. The password is therefore in no argument, variable or file.
//
// The ssh that logs in to a jump host inherits the same askpass program, and must not get the password.
// The prompt's text cannot tell the two apart: a jump host chooses most of it, and can have the same
// name as the host. So the program also reports its parent, which must be the ssh that was started here.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"fleet/node/lib/bounded"
	"fleet/node/lib/lazyregexp"
)

const (
	socketVariable = "FLEET_ASKPASS_SOCKET"
	maxAskMessage  = 16 << 10
)

// A Password lets a Destination log in where no key works.
type Password struct {
	Text    string
	Askpass string // a program that calls Askpass
}

type askRequest struct {
	Prompt string
	Parent int // the process that asks
}

type askResponse struct {
	Answer  string
	Refused bool
}

var (
	hostKeyPrompt    = lazyregexp.New(`continue connecting \(yes/no`)
	passphrasePrompt = lazyregexp.New(`^Enter passphrase for `)

	// passwordPrompt matches the prompt of ssh itself, and that of PAM. It does not match those that
	// replace an expired password, or ask for a one-time password.
	passwordPrompt = lazyregexp.New(`^\S+@\S+'s password: $|^(\(\S+@\S+\) )?(LDAP )?[Pp]assword( for \S+)?: ?$`)
)

// A passwordServer answers the prompts of one ssh process.
type passwordServer struct {
	password string
	dir      string
	listener net.Listener

	mu      sync.Mutex
	sent    bool        // ssh has the password
	refusal *LoginError // why a prompt was refused
}

func listenForPrompts(password string) (*passwordServer, error) {
	dir, err := os.MkdirTemp("", "fleet-askpass-")
	if err != nil {
		return nil, fmt.Errorf("create a socket for the ssh password: %w", err)
	}
	listener, err := net.Listen("unix", filepath.Join(dir, "socket"))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("create a socket for the ssh password: %w", err), os.Remove(dir))
	}
	return &passwordServer{password: password, dir: dir, listener: listener}, nil
}

// environment returns the variables that make ssh run the askpass program. They need OpenSSH 8.4.
func (s *passwordServer) environment(askpass string) []string {
	return []string{"SSH_ASKPASS=" + askpass, "SSH_ASKPASS_REQUIRE=force", socketVariable + "=" + s.listener.Addr().String()}
}

// serve answers prompts until close is called. sshProcess is the only one that may get the password.
func (s *passwordServer) serve(sshProcess int) {
	for {
		conn, err := s.listener.Accept()
		if err != nil {
			return
		}

		var request askRequest
		if json.NewDecoder(bounded.Reader(conn, maxAskMessage)).Decode(&request) == nil {
			response := s.answer(request.Prompt, request.Parent == sshProcess)
			_ = json.NewEncoder(conn).Encode(response) // without a response, the program refuses
		}
		conn.Close()
	}
}

func (s *passwordServer) answer(prompt string, forHost bool) askResponse {
	s.mu.Lock()
	defer s.mu.Unlock()

	quoted := fmt.Sprintf("%.80q", strings.TrimSpace(prompt))
	switch {
	case hostKeyPrompt.MatchString(prompt):
		return askResponse{Answer: "no"} // as in BatchMode
	case passphrasePrompt.MatchString(prompt):
		return askResponse{} // ssh skips that key
	case !forHost:
		s.refusal = &LoginError{Cause: JumpLogin, Reason: "a jump host or a wrapper of ssh asks for " + quoted}
	case !passwordPrompt.MatchString(prompt):
		s.refusal = &LoginError{Cause: OtherPrompt, Reason: "the host asks for " + quoted}
	case s.sent: // further attempts could lock the account
		s.refusal = errPasswordRejected
	default:
		s.sent = true
		return askResponse{Answer: s.password}
	}
	return askResponse{Refused: true}
}

var errPasswordRejected = &LoginError{Cause: PasswordRejected, Reason: "the host rejected the ssh password"}

// wasUsed reports whether ssh got the password. s may be nil.
func (s *passwordServer) wasUsed() bool {
	if s == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sent
}

// explain corrects the cause that ssh's output suggests, with what the prompts showed. s may be nil.
func (s *passwordServer) explain(err *LoginError) *LoginError {
	if s == nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case s.refusal != nil:
		return s.refusal
	case s.sent && err.Cause == PasswordNeeded:
		return errPasswordRejected
	}
	return err
}

// close can be called repeatedly. s may be nil.
func (s *passwordServer) close() {
	if s != nil {
		s.listener.Close()   // also removes the socket
		_ = os.Remove(s.dir) // at worst, an empty directory remains
	}
}

// IsAskpass reports whether ssh has started this process with a prompt. A ProxyCommand such as
// "fleet ssh-proxy HOST" inherits the same variables, but its first argument is a single word.
func IsAskpass(args []string, getenv func(string) string) bool {
	return getenv(socketVariable) != "" && len(args) == 2 && strings.ContainsAny(args[1], " :")
}

// Askpass writes the answer to a prompt of ssh.
func Askpass(ctx context.Context, prompt string, getenv func(string) string, out io.Writer) error {
	switch getenv("SSH_ASKPASS_PROMPT") {
	case "none": // only a notice, such as to touch a security key
		return nil
	case "confirm":
		return errors.New("cannot confirm: " + prompt)
	}

	parent := os.Getppid()
	response, err := relayPrompt(ctx, getenv(socketVariable), askRequest{Prompt: prompt, Parent: parent})
	if err == nil && !response.Refused {
		_, err := fmt.Fprintln(out, response.Answer)
		return err
	}

	// If this program only failed, ssh would try an empty password, which counts toward a lockout.
	// But if ssh has exited, the parent is now some other process.
	if err != nil || os.Getppid() != parent || parent == 1 {
		return err
	}
	ssh, findErr := os.FindProcess(parent)
	if findErr != nil {
		return findErr
	}
	return ssh.Kill()
}

func relayPrompt(ctx context.Context, socket string, request askRequest) (response askResponse, _ error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return response, err
	}
	defer conn.Close()

	if err := json.NewEncoder(conn).Encode(request); err != nil {
		return response, err
	}
	err = json.NewDecoder(bounded.Reader(conn, maxAskMessage)).Decode(&response)
	return response, err
}
