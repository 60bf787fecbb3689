package sinks

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"syscall"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
)

// maxCallRead is how much of a response Call searches for credentials.
const maxCallRead = 256 << 10

// Call posts a body once, and returns the status and at most limit bytes of the response.
// Neither the response nor an error contains the URL or the value of a header.
func Call(ctx context.Context, address string, header http.Header, body []byte, limit int) (status int, response string, _ error) {
	e, err := newEndpoint(Config{}, address)
	if err != nil {
		return 0, "", err
	}
	defer e.Close()

	request, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url.String(), bytes.NewReader(body))
	if err != nil {
		return 0, "", errors.New("the URL is invalid")
	}
	request.Header.Set("User-Agent", "fleet")
	maps.Copy(request.Header, header)
	request.Header.Add("Via", "1.1 fleet") // the local parameter endpoint rejects Via, so a webhook cannot read it as root
	request.Host = header.Get("Host")

	answer, err := e.client.Do(request) // on a new connection, so net/http does not retry
	if err != nil {
		return 0, "", errors.New(causeOf(err))
	}
	defer answer.Body.Close()
	text, err := bounded.Excerpt(answer.Body, maxCallRead)
	if err != nil {
		return answer.StatusCode, "", errors.New("the response is incomplete")
	}

	// Redact before clipping, or the start of a secret could remain.
	redacted := strings.ToValidUTF8(e.redactRequest(string(text), header), "\uFFFD")
	return answer.StatusCode, clip(redacted, limit), nil
}

// redactRequest redacts the request's URL and header values from a response. Values shorter than 4
// bytes are kept, because they would match unrelated text.
func (e *endpoint) redactRequest(text string, header http.Header) string {
	whole := []string{e.url.String(), e.url.RequestURI(), e.url.Host, e.url.Hostname()}
	credentials := []string{e.url.User.Username()}
	for name, values := range header {
		if name != "Content-Type" && name != "Accept" {
			whole = append(whole, values...)
			credentials = append(credentials, values...)
		}
	}

	// The longest come first, because one secret can be a prefix of another.
	slices.SortFunc(whole, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	var pairs []string
	for _, secret := range whole {
		if len(secret) >= 4 {
			pairs = append(pairs, secret, "(secret)")
		}
	}

	text = strings.NewReplacer(pairs...).Replace(text)

	// The response can also contain parts of the secrets, or encoded forms.
	parts := fleet.Notification{Webhook: &fleet.WebhookSink{URL: e.url.String(), Authorization: strings.Join(credentials, " ")}}
	return newRedactor(Config{Notification: parts}).Replace(text)
}

// causeOf describes why a request got no response. It quotes nothing, because the errors of
// net/http name the server.
func causeOf(err error) string {
	var dns *net.DNSError
	var certificate *tls.CertificateVerificationError
	var timeout net.Error
	var op *net.OpError
	var errno syscall.Errno

	server := "the server"
	if errors.As(err, &op) && op.Op == "proxyconnect" {
		server = "the proxy"
	}

	switch {
	case errors.As(err, &dns):
		return "cannot resolve the name of " + server
	case errors.As(err, &certificate):
		return "the certificate of " + server + " is not trusted, has expired or is for another name"
	case errors.As(err, &timeout) && timeout.Timeout():
		return server + " did not answer in time"
	case errors.As(err, &errno):
		return "the connection to " + server + " failed: " + errno.Error()
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return server + " closed the connection without a response"
	}
	return "the request failed: check the URL's scheme, host and port, and the agent's proxy"
}
