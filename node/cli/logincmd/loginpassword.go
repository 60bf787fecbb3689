package logincmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/operator/credentials"
	"fleet/node/operator/logins"
)

// This file logs in through an LDAP provider. The client asks for the user's name and password, and
// sends them with a new public key to the fleet's web console. The console checks the password with
// the directory, and gives the key a lease: permissions that expire.

// loginWithPassword fills in and sends req. account supplies the default user name, and is
// updated with the name that was used.
func loginWithPassword(ctx context.Context, env *cmdenv.Env, c *cli.Context, offer *fleet.ProviderOffer, account *credentials.Account,
	req logins.PasswordRequest) (_ *fleet.PlanLoginResult, key identity.PrivateKey, err error) {
	req.User, err = readDirectoryUser(ctx, env, c, offer.Name, account.User)
	if err != nil {
		return nil, key, err
	}
	account.User = req.User

	// Check the console first, so that the user does not type a password that cannot be sent.
	if _, err := logins.ProbeConsole(ctx, offer.ConsoleURL, offer.ConsoleCA); err != nil {
		return nil, key, logins.Unreachable(offer, err)
	}
	req.Password, err = readDirectoryPassword(ctx, env, c, fmt.Sprintf("%s (sent to %s)", req.User, offer.ConsoleURL))
	if err != nil {
		return nil, key, err
	}

	if key, err = identity.GenerateKey(); err != nil {
		return nil, key, err
	}
	public := key.Public()
	req.PublicKey = public[:]
	lease, err := logins.SendPassword(ctx, offer, &req)
	return lease, key, err
}

// readDirectoryUser returns the user name from --user or a prompt, or else defaultUser, which may be "".
func readDirectoryUser(ctx context.Context, env *cmdenv.Env, c *cli.Context, provider, defaultUser string) (string, error) {
	user := opt.User.Get(c)
	canPrompt := env.InTTY && !opt.PasswordStdin.Get(c)
	if user == "" && canPrompt {
		prompt := fmt.Sprintf("User at %s [%s]", provider, defaultUser)
		prompt = strings.TrimSuffix(prompt, " []") // there may be no default user
		fmt.Fprint(env.Err, display.EscapeCell(prompt), ": ")
		typed, err := awaitInput(ctx, env, readLine)
		if err != nil {
			return "", err
		}
		user = typed
	}

	user = cmp.Or(strings.TrimSpace(user), defaultUser)
	if user == "" {
		return "", cmdenv.Usagef("provider %s requires a user", provider).WithHint("specify it with --user NAME")
	}
	return user, nil
}

// readDirectoryPassword reads a password from stdin, or asks for it without echo.
func readDirectoryPassword(ctx context.Context, env *cmdenv.Env, c *cli.Context, whose string) (string, error) {
	read := readLine
	switch {
	case env.InTTY:
		fmt.Fprintf(env.Err, "Password of %s: ", display.EscapeCell(whose))
		defer fmt.Fprintln(env.Err) // the user's Enter is not echoed
		read = readWithoutEcho
	case !opt.PasswordStdin.Get(c):
		return "", cmdenv.Usagef("cannot ask for the password: stdin is not a terminal").WithHint("pass it on stdin with --password-stdin")
	}

	password, err := awaitInput(ctx, env, read)
	if err != nil {
		return "", err
	}
	if password == "" {
		return "", cmdenv.Usagef("the password is empty")
	}
	return password, nil
}

func readWithoutEcho(env *cmdenv.Env) (string, error) {
	b, err := env.Password()
	return string(b), err
}

// readLine returns the next line of stdin without its line ending.
func readLine(env *cmdenv.Env) (string, error) {
	line, err := bufio.NewReader(bounded.Reader(env.In, cmdenv.MaxTypedLine)).ReadString('\n')
	switch {
	case fleet.KindOf(err) == fleet.TooLarge:
		return "", cmdenv.Usagef("the line on stdin exceeds %d bytes", cmdenv.MaxTypedLine)
	case err != nil && !errors.Is(err, io.EOF):
		return "", fmt.Errorf("read stdin: %w", err)
	}
	return strings.TrimSuffix(strings.TrimSuffix(line, "\n"), "\r"), nil
}

// awaitInput abandons a read when ctx ends, and then turns the terminal's echo back on.
func awaitInput(ctx context.Context, env *cmdenv.Env, read func(*cmdenv.Env) (string, error)) (string, error) {
	if f, ok := env.In.(*os.File); ok {
		if state, err := term.GetState(int(f.Fd())); err == nil {
			defer term.Restore(int(f.Fd()), state)
		}
	}

	type input struct {
		text string
		err  error
	}
	done := make(chan input, 1)
	go func() {
		text, err := read(env)
		done <- input{text, err}
	}()

	select {
	case in := <-done:
		return in.text, in.err
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
}
