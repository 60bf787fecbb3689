package providers

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/url"
	"strings"
	"sync"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/logins"
	"fleet/node/system/browser"
)

// A BrowserLogin is an OIDC login from a terminal. The provider's redirect arrives on loopback
// or, if the browser is on another machine, as an address that the user pastes.
type BrowserLogin struct {
	Guest   *client.Guest
	Offer   *fleet.ProviderOffer
	Seconds int64 // 0 is the provider's lifetime
	Test    bool  // issue no lease

	Getenv func(string) string // selects the browser; nil opens none
	Pasted io.Reader           // may still be read after Run returns
	Say    func(string)        // shows the user one line
}

// Run returns the lease and its key.
func (b BrowserLogin) Run(ctx context.Context) (result *fleet.FinishLoginResult, key identity.PrivateKey, err error) {
	attempt := logins.Attempt{Provider: b.Offer.Name, Issuer: b.Offer.Issuer, RedirectURL: b.Offer.RedirectURL, Seconds: b.Seconds}
	_, _ = rand.Read(attempt.Secret[:]) // rand.Read never fails
	link, err := attempt.URL(ctx, b.Guest)
	if err != nil {
		return nil, key, err
	}

	// If the port is unavailable, the user can still paste the address.
	var redirected <-chan url.Values
	callback, listenErr := browser.Listen(attempt.RedirectURL, attempt.State())
	if listenErr == nil {
		redirected = callback.Query

		// The browser waits for its last page, which shows the results that Run returns.
		defer func() { callback.Close(resultPage(result, err, b.Test)) }()
	}

	b.Say("open this link to log in with " + b.Offer.Name + ":")
	b.Say("  " + link)
	if listenErr == nil {
		b.Say("if the browser is on another machine, its last page will not load: paste that page's address here")
	} else {
		b.Say(fmt.Sprintf("cannot receive the browser's redirect (%v): after you log in, paste the address of the last page here", listenErr))
	}

	query, err := b.await(ctx, link, attempt.State(), redirected)
	if err != nil {
		return nil, key, err
	}
	result, err = attempt.Finish(ctx, b.Guest, query, b.Test)
	return result, attempt.Key(), err
}

// await opens the browser, and returns the query of the redirect.
func (b BrowserLogin) await(ctx context.Context, link, state string, redirected <-chan url.Values) (url.Values, error) {
	var opening sync.WaitGroup
	defer opening.Wait() // until the file with the link is removed
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	opened := make(chan error, 1)
	if b.Getenv != nil {
		opening.Go(func() { opened <- browser.Open(ctx, b.Getenv, link, nil) })
	}

	pasted := streamLines(ctx, b.Pasted)
	for {
		select {
		case query := <-redirected:
			return query, nil
		case line, ok := <-pasted:
			query := parsePasted(line)
			hasResult := query.Has("code") || query.Has("error")
			switch {
			case !ok && redirected == nil:
				return nil, fleet.Errorf(fleet.Other, "stdin ended before the address was pasted").
					WithHint("log in from a terminal, or free the port of %s", b.Offer.RedirectURL)
			case !ok:
				pasted = nil // keep waiting for the redirect
			case strings.TrimSpace(line) == "":
			case !hasResult || !query.Has("state"):
				b.Say("paste the whole address that the browser shows after you log in; it starts with " + b.Offer.RedirectURL)
			case query.Get("state") != state:
				b.Say("that address is incomplete or belongs to another login; use the link above")
			default:
				return query, nil
			}
		case err := <-opened:
			if err != nil {
				b.Say("cannot open a browser: " + err.Error())
			}
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// streamLines sends the lines of r, and closes the channel at its end or at a line of more than 64 KiB.
func streamLines(ctx context.Context, r io.Reader) <-chan string {
	all := make(chan string)
	go func() {
		defer close(all)
		for scanner := bufio.NewScanner(r); scanner.Scan(); {
			select {
			case all <- scanner.Text():
			case <-ctx.Done():
				return
			}
		}
	}()
	return all
}

// pasteNoise removes the marks of a bracketed paste, and the backslashes that some shells add.
var pasteNoise = strings.NewReplacer("\x1b[200~", "", "\x1b[201~", "", `\?`, "?", `\&`, "&", `\=`, "=")

// parsePasted returns the query of a pasted address, which may also be only the query.
func parsePasted(line string) url.Values {
	line = pasteNoise.Replace(line)
	line = strings.Join(strings.Fields(line), "")
	line = strings.Trim(line, "\ufeff\"'`<>“”‘’")
	line, _, _ = strings.Cut(line, "#")

	// After an =, a ? is part of a value, and the line is already only the query.
	if before, after, ok := strings.Cut(line, "?"); ok && !strings.Contains(before, "=") {
		line = after
	}
	query, _ := url.ParseQuery(line) // the caller checks that nothing is missing
	return query
}

// resultPage is the page that the browser shows.
func resultPage(result *fleet.FinishLoginResult, err error, test bool) string {
	switch {
	case err != nil:
		return "The login to fleet failed: " + err.Error()
	case test:
		return "The test has finished. See the result in your terminal."
	}
	return fmt.Sprintf("You are logged in to fleet as %s. You can close this page.", result.Name)
}
