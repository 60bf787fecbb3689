package cmdenv

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/lib/bounded"
)

// Confirm prompts on the terminal and fails unless the answer is yes. Without a terminal, it
// fails and suggests --yes.
func (e *Env) Confirm(question string) error {
	if !e.InTTY {
		return Usagef("confirmation required: %s", question).WithHint("stdin is not a terminal; confirm with --yes")
	}
	answer, err := e.Ask(question)
	if err != nil {
		return err
	}
	return RequireYes(answer)
}

// Ask returns the answer to a question, in lower case.
func (e *Env) Ask(question string) (string, error) {
	fmt.Fprint(e.Err, e.Wrap(0, display.Escape(question)+" [y/N]"), " ")
	answer, err := e.readLine()
	if err != nil && !errors.Is(err, io.EOF) {
		return "", fmt.Errorf("read the answer: %w", err)
	}
	return strings.ToLower(answer), nil
}

// readLine returns the next line of stdin, without surrounding space. At the end of the input, it
// returns what precedes that, and io.EOF.
func (e *Env) readLine() (string, error) {
	line, err := bufio.NewReader(bounded.Reader(e.In, MaxTypedLine)).ReadString('\n')
	return strings.TrimSpace(line), err
}

// RequireYes fails unless an answer from Ask is "y" or "yes".
func RequireYes(answer string) error {
	if answer != "y" && answer != "yes" {
		return errors.New("aborted")
	}
	return nil
}

// maxTerminalLine is the length at which a Linux terminal silently truncates an input line.
const maxTerminalLine = 4095

// Secret prompts for a line without echoing it.
func (e *Env) Secret(prompt string) ([]byte, error) {
	if !e.InTTY {
		return nil, errors.New("cannot prompt: stdin is not a terminal")
	}

	fmt.Fprint(e.Err, prompt)
	b, err := e.Password()
	fmt.Fprintln(e.Err)
	if err != nil {
		return nil, fmt.Errorf("read from the terminal: %w", err)
	}

	if len(b) >= maxTerminalLine {
		return nil, fleet.Errorf(fleet.TooLarge, "the line reached the terminal's limit of %d bytes, and may have been cut", maxTerminalLine).
			WithHint("pass the value in a file or through a pipe")
	}
	return b, nil
}

// PassphraseFile is the variable that names a file with the passphrase of the
// root key.
const PassphraseFile = "FLEET_ROOT_PASSPHRASE_FILE"

// RootPassphrase returns the passphrase of an existing root key.
func (e *Env) RootPassphrase() ([]byte, error) { return e.PassphraseOf("the root key", PassphraseFile) }

// PassphraseOf reads an existing passphrase from the file named by the environment variable,
// or else prompts for it.
func (e *Env) PassphraseOf(what, variable string) ([]byte, error) {
	if path := e.Getenv(variable); path != "" {
		return e.ReadPassphrase(variable, path)
	}
	b, err := e.Secret("Passphrase for " + what + ": ")
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%s requires a passphrase: %w", what, err).
			WithHint("put the passphrase in a file and set %s to its path", variable)
	}
	return b, nil
}

// NewPassphraseOf is like PassphraseOf for a new passphrase: it prompts twice.
func (e *Env) NewPassphraseOf(what, variable string) ([]byte, error) {
	if path := e.Getenv(variable); path != "" {
		return e.ReadPassphrase(variable, path)
	}

	first, err := e.Secret("New passphrase for " + what + ": ")
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot read a new passphrase for %s: %w", what, err).
			WithHint("put the passphrase in a file and set %s to its path", variable)
	}
	again, err := e.Secret("Repeat the passphrase: ")
	if err != nil {
		return nil, err
	}

	if len(first) == 0 || !bytes.Equal(first, again) {
		return nil, fleet.Errorf(fleet.Invalid, "the passphrases are empty or do not match")
	}
	return first, nil
}

// passphraseBytes is how many leading bytes of a passphrase file are used. Changing it could
// make existing keys impossible to decrypt.
const passphraseBytes = 4 << 10

// ReadPassphrase reads a passphrase from the file at path. Errors name the variable that gave the path.
func (e *Env) ReadPassphrase(variable, path string) ([]byte, error) {
	b, err := bounded.ReadFile(path, 64<<20)
	if err != nil {
		var named *fs.PathError // omit the path: the variable may hold the passphrase by mistake
		if errors.As(err, &named) {
			err = named.Err
		}
		return nil, fleet.Errorf(fleet.Invalid, "cannot read the file named by %s: %w", variable, err)
	}

	if len(b) > passphraseBytes {
		message := fmt.Sprintf("%s has %d bytes; only the first %d form the passphrase", path, len(b), passphraseBytes)
		e.WarningLines([]fleet.Warning{{Message: message}})
		b = b[:passphraseBytes]
	}
	b = bytes.TrimRight(b, "\r\n")
	if len(b) == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "%s: the file %s is empty", variable, path)
	}
	return b, nil
}

// ConfirmUnlessYes calls Confirm unless --yes was given.
func (e *Env) ConfirmUnlessYes(c *cli.Context, question string) error {
	if Opt.Yes.Get(c) {
		return nil
	}
	return e.Confirm(question)
}

// Say writes one line of untrusted text to stderr.
func (e *Env) Say(text string) { fmt.Fprintln(e.Err, e.Wrap(0, display.EscapeCell(text))) }

const (
	MaxTypedLine = 4 << 10          // maximum bytes in a user name or password
	LeaseVisible = 30 * time.Second // how long to wait for a voter to accept a new lease
)
