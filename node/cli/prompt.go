package cli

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

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
)

// confirm asks a question on the terminal; anything but yes is no. Without a
// terminal it refuses and names the flag that answers.
func (e *env) confirm(question string) error {
	if !e.inTTY {
		return usagef("confirmation required: %s", question).WithHint("stdin is not a terminal; confirm with --yes")
	}
	answer, err := e.ask(question)
	if err != nil {
		return err
	}
	return requireYes(answer)
}

// ask returns the answer to a question, in lower case.
func (e *env) ask(question string) (string, error) {
	fmt.Fprintf(e.err, "%s [y/N] ", escape(question))
	answer, err := bufio.NewReader(bounded.Reader(e.in, maxTypedLine)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return "", fmt.Errorf("read the answer: %w", err)
	}
	return strings.ToLower(strings.TrimSpace(answer)), nil
}

func requireYes(answer string) error {
	if answer != "y" && answer != "yes" {
		return errors.New("aborted")
	}
	return nil
}

// maxTerminalLine is where Linux silently cuts a line that is typed or pasted.
const maxTerminalLine = 4095

// secret asks for a line that is not shown.
func (e *env) secret(prompt string) ([]byte, error) {
	if !e.inTTY {
		return nil, errors.New("cannot prompt: stdin is not a terminal")
	}
	fmt.Fprint(e.err, prompt)
	b, err := e.password()
	fmt.Fprintln(e.err)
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

// passphrase gives that of an existing root key.
func (e *env) passphrase() ([]byte, error) { return e.passphraseOf("the root key", PassphraseFile) }

// passphraseOf gives the passphrase of what there is: from the file that a
// variable names, or the terminal.
func (e *env) passphraseOf(what, variable string) ([]byte, error) {
	if path := e.getenv(variable); path != "" {
		return e.readPassphrase(variable, path)
	}
	b, err := e.secret("Passphrase for " + what + ": ")
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "%s requires a passphrase: %w", what, err).
			WithHint("put the passphrase in a file and set %s to its path", variable)
	}
	return b, nil
}

// newPassphraseOf is passphraseOf for what is being made: it asks twice.
func (e *env) newPassphraseOf(what, variable string) ([]byte, error) {
	if path := e.getenv(variable); path != "" {
		return e.readPassphrase(variable, path)
	}
	first, err := e.secret("New passphrase for " + what + ": ")
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot read a new passphrase for %s: %w", what, err).
			WithHint("put the passphrase in a file and set %s to its path", variable)
	}
	again, err := e.secret("Repeat the passphrase: ")
	if err != nil {
		return nil, err
	}
	if len(first) == 0 || !bytes.Equal(first, again) {
		return nil, fleet.Errorf(fleet.Invalid, "the passphrases are empty or do not match")
	}
	return first, nil
}

// passphraseBytes is how much of a file forms the passphrase. Existing keys depend on it.
const passphraseBytes = 4 << 10

func (e *env) readPassphrase(variable, path string) ([]byte, error) {
	b, err := bounded.ReadFile(path, 64<<20)
	if err != nil {
		var named *fs.PathError // what was taken for a path may be the passphrase
		if errors.As(err, &named) {
			err = named.Err
		}
		return nil, fleet.Errorf(fleet.Invalid, "cannot read the file named by %s: %w", variable, err)
	}
	if len(b) > passphraseBytes {
		e.warningLines([]fleet.Warning{{Message: fmt.Sprintf("%s has %d bytes; only the first %d form the passphrase", path, len(b), passphraseBytes)}})
		b = b[:passphraseBytes]
	}
	b = bytes.TrimRight(b, "\r\n")
	if len(b) == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "%s: the file %s is empty", variable, path)
	}
	return b, nil
}

// confirmUnlessYes is confirm, unless --yes was given.
func (e *env) confirmUnlessYes(c *cli.Context, question string) error {
	if c.Bool("yes") {
		return nil
	}
	return e.confirm(question)
}

// say writes one line of untrusted text to stderr.
func (e *env) say(text string) { fmt.Fprintln(e.err, escapeCell(text)) }

// whileWaiting prints text unless the returned function is called within a few seconds.
func (e *env) whileWaiting(text string) (finished func()) {
	printed := make(chan struct{})
	timer := time.AfterFunc(5*time.Second, func() {
		defer close(printed)
		e.say(text)
	})
	return func() {
		if !timer.Stop() {
			<-printed
		}
	}
}
