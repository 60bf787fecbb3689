package sinks

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"fleet/node/lib/bounded"
	"fleet/node/lib/lazyregexp"
)

// endpoint is a URL that takes JSON. Its path and query are secret.
type endpoint struct {
	url    *url.URL
	client *http.Client
}

func newEndpoint(cfg Config, address string) (*endpoint, error) {
	u, err := url.Parse(strings.TrimSpace(address))
	isHTTP := err == nil && (u.Scheme == "https" || u.Scheme == "http")
	if !isHTTP || u.Hostname() == "" {
		return nil, errors.New("the URL must look like https://HOST/PATH") // err would reveal the secret URL
	}
	client, err := cfg.route().HTTPClient()
	return &endpoint{url: u, client: client}, err
}

func (e *endpoint) Close() { e.client.CloseIdleConnections() }

var (
	// quoted matches the excerpt of a malformed response in a net/http error. The excerpt could
	// echo secrets from the request.
	quoted = lazyregexp.New(`(?s):? *".*`)

	// errorCode matches response bodies such as "channel_not_found". No other body is included in
	// an error.
	errorCode = lazyregexp.New(`^[a-z]{1,16}(_[a-z]{1,16}){1,5}$`)
)

// post sends a body. The rejects callback reports which responses are permanent failures.
func (e *endpoint) post(ctx context.Context, header http.Header, body []byte, rejects func(status int, code string) bool) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url.String(), bytes.NewReader(body))
	if err != nil {
		return errors.New("the URL is invalid")
	}
	request.Header = header
	header.Set("Content-Type", "application/json")
	header.Set("User-Agent", "fleet")
	header["Idempotency-Key"] = nil // a nil header is not sent, but lets net/http retry on a closed keep-alive connection

	response, err := e.client.Do(request)
	if err != nil {
		if outer, ok := errors.AsType[*url.Error](err); ok {
			err = outer.Err // the outer error includes the secret URL
		}
		return fmt.Errorf("post to %s: %s", e.url.Host, quoted.ReplaceAllString(err.Error(), ""))
	}
	defer response.Body.Close()

	answer, _ := bounded.Excerpt(response.Body, 64<<10) // only the status code determines success
	status := response.StatusCode
	if status/100 == 2 {
		return nil
	}

	text := strings.TrimSpace(fmt.Sprintf("%s answered %d %s", e.url.Host, status, http.StatusText(status)))
	code := errorCode.FindString(strings.TrimSpace(string(answer)))
	if status/100 == 3 {
		text += ": redirects are not followed; configure the final URL"
	} else if code != "" && !strings.Contains(e.url.RequestURI(), code) {
		text += ": " + code
	}
	return &Error{
		Err:        errors.New(text),
		Rejected:   rejects(status, code),
		RetryAfter: parseRetryAfter(response.Header.Get("Retry-After")),
	}
}

// parseRetryAfter parses Retry-After, and limits it to an hour.
func parseRetryAfter(header string) time.Duration {
	var pause time.Duration
	if seconds, err := strconv.ParseUint(header, 10, 32); err == nil {
		pause = time.Duration(seconds) * time.Second
	} else if at, err := http.ParseTime(header); err == nil {
		pause = time.Until(at)
	}
	return min(max(pause, 0), time.Hour)
}
