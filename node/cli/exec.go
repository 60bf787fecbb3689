package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/crypto/ssh"

	"fleet/node/fleet"
)

func (e *env) execCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "exec", Category: categoryDaily, Usage: "run one program on one host, joined to this terminal or pipe",
		ArgsUsage: "[USER@]HOST -- PROGRAM [ARGUMENT...]",
		Description: `Its standard input, output and errors are those of this command, byte for byte,
and so is its exit code. Each argument arrives as it is: for pipes and patterns
ask for a shell. It needs no SSH port and no key on the host, and the host may
be behind a firewall that lets nobody in.

For many hosts at once, and for what shall go on without you: fleet run.

Examples:
  fleet exec web1 -- systemctl status nginx
  fleet exec postgres@db1 -- pg_dump shop > shop.sql
  fleet exec web1 -- sh -c 'ls /var/log | wc -l'

Exit codes: 0 the program succeeded, else its own code; 255 there was no session,
or it broke off, 64 usage`,
		Flags: shellFlags(),
	}, 2, -1, e.exec)
}

func (e *env) exec(c *cli.Context) error {
	words := make([]string, 0, c.Args().Len()-1)
	for _, w := range c.Args().Tail() {
		words = append(words, shellWord(w))
	}
	return e.inSession(c, func(s *ssh.Session) error {
		s.Stdout, s.Stderr = e.out, e.err
		stdin, err := s.StdinPipe()
		if err != nil {
			return err
		}
		if err := s.Start(strings.Join(words, " ")); err != nil {
			return err
		}
		go feed(stdin, e.in)
		return s.Wait()
	})
}

// inSession opens a session with the host that the first argument names, and gives
// the exit code of what ran there.
func (e *env) inSession(c *cli.Context, run func(*ssh.Session) error) error {
	host, user, err := hostAndUser(c, c.Args().First())
	if err != nil {
		return err
	}
	err = func() error {
		v, err := e.openVisit(c, host, user)
		if err != nil {
			return err
		}
		defer v.conn.Close()                                                //nolint:errcheck // the session is over
		stop := context.AfterFunc(c.Context, func() { _ = v.conn.Close() }) // the host ends what runs, as for any terminal that is gone
		defer stop()
		client, err := v.client()
		if err != nil {
			return err
		}
		s, err := client.NewSession()
		if err != nil {
			return fmt.Errorf("begin the session: %w", err)
		}
		return run(s)
	}()
	var ended *ssh.ExitError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &ended):
		if ended.Signal() != "" && ended.Msg() != "" {
			fmt.Fprintf(e.err, "%s\n", escape(ended.Msg()))
		}
		return exitError(ended.ExitStatus())
	case c.Context.Err() != nil:
		return exitError(exitSession)
	case errors.As(err, new(*ssh.ExitMissingError)):
		err = fleet.Errorf(fleet.Unavailable, "the session broke off")
	}
	e.fail(err)
	return exitError(exitSession)
}

// client speaks SSH over the session's connection. Who is at the other end is known.
func (v *visit) client() (*ssh.Client, error) {
	conn, channels, requests, err := ssh.NewClientConn(v.conn, v.host.Name, &ssh.ClientConfig{
		User: v.account, HostKeyCallback: ssh.FixedHostKey(v.hostKey),
		Config: ssh.Config{KeyExchanges: []string{ssh.KeyExchangeCurve25519}, Ciphers: []string{ssh.CipherAES128GCM}}, // TLS is around it
	})
	if err != nil {
		return nil, fmt.Errorf("speak with the host's SSH server: %w", err)
	}
	return ssh.NewClient(conn, channels, requests), nil
}
