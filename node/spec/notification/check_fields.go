package notification

// This file validates single fields of a notification: text, URLs, certificates, and references to
// secret parameters. Errors must never quote a field that can hold a credential.

import (
	"crypto/x509"
	"encoding/pem"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// CheckText accepts one line of text.
func CheckText(text string, limit int) error {
	isControl := func(r rune) bool { return unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control) }
	switch {
	case len(text) > limit:
		return problem("%d bytes exceed the limit of %d", len(text), limit)
	case !utf8.ValidString(text):
		return problem("expected UTF-8 text")
	case strings.ContainsFunc(text, isControl):
		return problem("line breaks and control characters are not allowed")
	}
	return nil
}

// checkPlain validates a required literal field. It rejects "{{", because a malformed secret
// reference would be sent as literal text.
func checkPlain(text string) error {
	switch {
	case text == "":
		return problem("a value is required")
	case strings.Contains(text, "{{"):
		return problem("only credentials, webhook URLs and the proxy can refer to a secret, and only as the whole value: {{ssm-secure:NAME}}")
	}
	return CheckText(text, maxField)
}

// CheckSecret returns an error unless text is empty or a reference to a secret parameter.
func CheckSecret(text string) error {
	if text != "" && SecretName(text) == "" {
		return problem("expected a secret parameter, as /PATH or {{ssm-secure:/PATH}}, not the value itself").
			WithHint(`store the value with "fleet param put /PATH --secret", and specify that path`)
	}
	return CheckText(text, maxField)
}

// ParseURL accepts a URL that has one of the schemes, and no credentials.
func ParseURL(text string, schemes ...string) (*url.URL, error) {
	if err := checkPlain(text); err != nil {
		return nil, err
	}

	u, err := url.Parse(text)
	wellFormed := err == nil && u.Hostname() != "" && !strings.ContainsFunc(text, unicode.IsSpace)
	switch {
	case !wellFormed || !slices.Contains(schemes, u.Scheme):
		return nil, problem("expected a URL that starts with %s://", strings.Join(schemes, ":// or "))
	case u.User != nil:
		return nil, problem("a URL cannot contain a user or password").
			WithHint("store credentials in a secret parameter: fleet param put NAME --secret")
	}
	if u.Port() != "" {
		if port, err := strconv.ParseUint(u.Port(), 10, 16); err != nil || port == 0 {
			return nil, problem("the port must be from 1 to 65535")
		}
	}
	return u, nil
}

func checkWebURL(text string) error {
	if SecretName(text) != "" {
		return CheckSecret(text)
	}
	_, err := ParseURL(text, "https", "http")
	return err
}

// checkServer accepts SCHEME://HOST[:PORT].
func checkServer(text string, schemes ...string) error {
	u, err := ParseURL(text, schemes...)
	if err != nil {
		return err
	}

	hasPath := u.Path != "" && u.Path != "/"
	if hasPath || u.RawQuery != "" || u.Fragment != "" {
		return problem("expected only a host and port after %s://", u.Scheme)
	}
	return nil
}

// CheckProxy accepts the URL of a proxy, a reference to one, NoProxy or nothing.
func CheckProxy(text string) error {
	if text == "" || text == NoProxy || SecretName(text) != "" {
		return CheckText(text, maxField)
	}
	return checkServer(text, "http", "https")
}

// checkOptional applies check to a field unless it is empty.
func checkOptional(text string, check func(string) error) error {
	if text == "" {
		return nil
	}
	return check(text)
}

// CheckCA accepts certificates, and the comments that bundles have between them.
func CheckCA(text string) error {
	if len(text) > maxCA {
		return problem("%d bytes exceed the limit of %d", len(text), maxCA).WithHint("include only the CA of this server")
	}
	if strings.Contains(text, "PRIVATE KEY") {
		return problem("it contains a private key; include only certificates")
	}
	oneLine := strings.NewReplacer("\r", "", "\n", "", "\t", "").Replace(text)
	if err := CheckText(oneLine, maxCA); err != nil {
		return err
	}

	count := 0
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		count++
		if !isCertificate(block) {
			return problem("PEM block %d is not a valid certificate", count)
		}
	}

	// pem.Decode silently skips a damaged block, so compare the count with the BEGIN lines.
	complete := count > 0 && count == strings.Count(text, "-----BEGIN")
	if text != "" && !complete {
		return problem("expected complete certificates in PEM format")
	}
	return nil
}

func isCertificate(block *pem.Block) bool {
	if block.Type != "CERTIFICATE" || len(block.Headers) > 0 {
		return false
	}
	_, err := x509.ParseCertificate(block.Bytes)
	return err == nil
}

func hasScheme(text, scheme string) bool {
	return strings.HasPrefix(strings.ToLower(text), scheme+"://")
}
