// Package browser opens links in the user's browser, and receives its redirects on loopback.
package browser

import (
	"context"
	"errors"
	"fmt"
	"html"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"fleet/node/lib/rmtree"
)

// Available reports whether Open has a browser to start.
func Available(getenv func(string) string) bool {
	_, err := browserCommand(getenv)
	return err == nil
}

// Open starts the browser, and returns when that fails, done is closed or ctx ends. A login link is a
// credential, and every user can read process arguments, so it passes the link in a private file.
func Open(ctx context.Context, getenv func(string) string, link string, done <-chan struct{}) error {
	argv, err := browserCommand(getenv)
	if err != nil {
		return err
	}

	parent := ""
	if _, err := os.Stat("/snap/bin"); err == nil {
		parent = getenv("HOME") // a browser in a snap can read neither /tmp nor hidden directories
	}
	dir, err := os.MkdirTemp(parent, "fleet-login-")
	if err != nil {
		return err
	}
	defer rmtree.All(dir) //nolint:errcheck // the link is useless by then

	file := filepath.Join(dir, "login.html")
	page := fmt.Sprintf(`<!doctype html><meta charset="utf-8"><title>fleet</title><meta http-equiv="refresh" content="0;url=%[1]s"><a href="%[1]s">Log in to fleet</a>`,
		html.EscapeString(link))
	if err := os.WriteFile(file, []byte(page), 0o600); err != nil {
		return err
	}

	address := url.URL{Scheme: "file", Path: "/" + strings.TrimPrefix(filepath.ToSlash(file), "/")}
	return run(ctx, append(argv, address.String()), done)
}

func run(ctx context.Context, argv []string, done <-chan struct{}) (err error) {
	browser := exec.Command(argv[0], argv[1:]...) //nolint:noctx // it outlives this process
	detach(browser)
	if err := browser.Start(); err != nil {
		return err
	}

	failed := make(chan error, 1)
	go func() {
		if err := browser.Wait(); err != nil {
			failed <- fmt.Errorf("%s: %w", argv[0], err)
		}
	}()
	select {
	case err = <-failed:
	case <-done:
	case <-ctx.Done():
	}
	return err
}

func browserCommand(getenv func(string) string) ([]string, error) {
	if browser := getenv("BROWSER"); browser != "" {
		if _, err := exec.LookPath(browser); err == nil {
			return []string{browser}, nil
		}
		// The convention is a list of commands, in which %s stands for the URL.
		for command := range strings.SplitSeq(browser, string(os.PathListSeparator)) {
			if argv := strings.Fields(strings.ReplaceAll(command, "%s", "")); len(argv) > 0 {
				if _, err := exec.LookPath(argv[0]); err == nil {
					return argv, nil
				}
			}
		}
		return nil, fmt.Errorf("BROWSER is %q, which is not installed", browser)
	}

	switch {
	case runtime.GOOS == "darwin":
		return []string{"open"}, nil
	case runtime.GOOS == "windows":
		return []string{"rundll32", "url.dll,FileProtocolHandler"}, nil
	case getenv("DISPLAY") == "" && getenv("WAYLAND_DISPLAY") == "":
		return nil, errors.New("there is no graphical session")
	}
	return []string{"xdg-open"}, nil
}
