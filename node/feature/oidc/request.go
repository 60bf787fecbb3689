package oidc

// Requests to a provider, and the errors that explain their failures.

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"fleet/node/lib/savedtext"
	"fleet/node/system/outbound"
)

const requestTimeout = 8 * time.Second

// There are three kinds of request. A token request has a form, and a userinfo request has only an
// authorization. Requests for the discovery document and the keys have neither.
type request struct {
	what, url     string
	form          url.Values // makes it a POST
	authorization string
	private       []string // secrets to redact if the provider echoes them in an error
}

func (r request) String() string {
	address, _, _ := strings.Cut(r.url, "?")
	return fmt.Sprintf("the provider's %s at %.200s", r.what, address)
}

// fetch sends a request, and decodes its JSON response.
func (p *Provider) fetch(ctx context.Context, r request, into any) error {
	body, _, err := p.send(ctx, r)
	if err != nil {
		return err
	}
	if json.Unmarshal(body, into) != nil {
		return r.notJSON(body)
	}
	return nil
}

// send returns the body and the content type of a successful response.
func (p *Provider) send(ctx context.Context, r request) (body []byte, contentType string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, r.url, strings.NewReader(r.form.Encode()))
	if err != nil {
		return nil, "", r.errUnreachable(err)
	}
	req.Header = http.Header{"User-Agent": {"fleet"}, "Accept": {"application/json, */*;q=0.5"}, "Cache-Control": {"no-cache"}}
	if r.form != nil {
		req.Method = http.MethodPost
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if r.authorization != "" {
		req.Header.Set("Authorization", r.authorization)
	}

	res, err := p.web.Do(req)
	if err != nil {
		return nil, "", r.errUnreachable(err)
	}
	defer res.Body.Close()
	text := savedtext.NewReader(res.Body) // encoding/json rejects a byte order mark
	if body, err = io.ReadAll(text); err != nil {
		return nil, "", r.errUnreachable(err)
	}

	body = bytes.TrimSpace(body)
	if err := r.responseError(res.StatusCode, body); err != nil {
		return nil, "", err
	}
	return body, strings.ToLower(res.Header.Get("Content-Type")), nil
}

func (r request) errUnreachable(err error) error {
	if outer, ok := errors.AsType[*url.Error](err); ok {
		err = outer.Err
	}
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return errProviderFailure("the certificate of %s is from an unknown CA", r).WithHint("add the CA's certificate to the provider's definition")
	case errors.As(err, new(*http.MaxBytesError)):
		return errProviderFailure("the response of %s exceeds %d bytes", r, outbound.MaxResponse)
	case errors.Is(err, context.DeadlineExceeded):
		return errProviderFailure("%s did not answer in time", r).WithHint("voters must be able to reach the provider: check the firewall and the proxy")
	case strings.Contains(err.Error(), "malformed"):
		// This error of net/http quotes the response, which an anonymous caller must not see.
		return errProviderFailure("%s sent no valid HTTP response", r)
	}
	escaped := strings.Trim(fmt.Sprintf("%.300q", err), `"`)
	return errProviderFailure("cannot reach %s: %s", r, escaped)
}

// clientRejected marks an error with which the provider refused the client's credentials.
type clientRejected struct{ error }

func (r clientRejected) Unwrap() error { return r.error }

// responseError returns the error that a response reports, or nil.
func (r request) responseError(status int, body []byte) error {
	var oauth struct {
		Code        string `json:"error"`
		Description string `json:"error_description"`
	}
	_ = json.Unmarshal(body, &oauth) // if the body is not an OAuth error, the HTTP status is reported

	// An OAuth error from the token endpoint counts even with the status 200.
	isTokenRequest := r.form != nil
	tokenRefused := isTokenRequest && oauth.Code != ""
	if status == http.StatusOK && !tokenRefused {
		return nil
	}

	message := strings.TrimSpace(fmt.Sprintf("%s answered %d %s", r, status, http.StatusText(status)))
	if oauth.Code != "" {
		reason := strings.TrimSuffix(oauth.Code+": "+oauth.Description, ": ")
		message += fmt.Sprintf(": %.300q", r.redact(reason))
	}

	authenticated := isTokenRequest || r.authorization != ""
	isRedirect := status/100 == 3
	accessDenied := status == http.StatusUnauthorized || status == http.StatusForbidden
	switch {
	case isRedirect:
		return errProviderFailure("%s", message).
			WithHint("redirects are not followed: check the issuer, and that no login page is in front of the provider")
	case status == http.StatusNotFound && !authenticated:
		return errProviderFailure("%s", message).WithHint("check the issuer, including its path")
	case status >= 500 || status == http.StatusTooManyRequests || !authenticated:
		return errProviderFailure("%s", message) // the credentials and the code are not the cause
	case oauth.Code == "invalid_client" || oauth.Code == "unauthorized_client":
		return clientRejected{errProviderFailure("%s", message).WithHint("check the client ID and the client secret; a public client has no secret")}
	case tokenRefused:
		return errRejected("%s", message).WithHint("a code works once and expires quickly: log in again")
	case !isTokenRequest && accessDenied: // by the userinfo endpoint
		return errRejected("%s", message).
			WithHint("userinfo is not needed if the ID token has the user claim and the groups claim; AD FS requires that")
	}
	return errProviderFailure("%s", message)
}

func (r request) redact(text string) string {
	for _, private := range r.private {
		if len(private) > 3 { // replacing single letters would only garble the text
			text = strings.ReplaceAll(text, private, "***")
		}
	}
	return text
}

func (r request) notJSON(body []byte) error {
	content := "invalid JSON"
	if bytes.HasPrefix(body, []byte("<")) {
		content = "HTML instead of JSON"
	}
	return errProviderFailure("%s returned %s", r, content).WithHint("check the issuer, and that no login page is in front of the provider")
}
