package notification

// This file validates a notification, which sends events to one destination, called its sink. The
// events are selected by an EventBridge pattern, or by the named presets in the field On.
//
// window.InField(field, err) attaches the name of a field to an error, and keeps nil as nil. cmp.Or
// around several such checks therefore returns the error of the first invalid field.
//
// Errors in this file must never quote a field that can hold a credential.

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"net/mail"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/eventpattern"
	"fleet/node/spec/window"
)

// Limits of a notification.
const (
	MaxRecipients = 50

	maxDescription = 1024
	maxField       = 2048
	maxAddress     = 254
	maxPrefix      = 512 // leaves room in S3's keys of 1,024 bytes
	maxCA          = 32 << 10
)

// NoProxy is the value of Proxy that ignores the agent's environment.
const NoProxy = "none"

var (
	bucketPattern = lazyregexp.New(`^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$`)
	regionPattern = lazyregexp.New(`^[a-zA-Z0-9_-]{0,64}$`)
)

func problem(format string, args ...any) *fleet.Error {
	return fleet.Errorf(fleet.Invalid, format, args...)
}

func invalid(field, format string, args ...any) error {
	return window.InField(field, problem(format, args...))
}

// checkSinks returns one result for each sink that is set, so the length of the list is the number
// of sinks. The result for a valid sink is nil.
func checkSinks(n *fleet.Notification) (sinks []error) {
	if s := n.Webhook; s != nil {
		sinks = append(sinks, cmp.Or(
			window.InField("Webhook.URL", checkWebURL(s.URL)),
			window.InField("Webhook.SigningKey", CheckSecret(s.SigningKey)),
			window.InField("Webhook.Authorization", CheckSecret(s.Authorization))))
	}
	if n.Slack != nil {
		sinks = append(sinks, window.InField("Slack.URL", checkWebURL(n.Slack.URL)))
	}
	if n.Teams != nil {
		sinks = append(sinks, window.InField("Teams.URL", checkWebURL(n.Teams.URL)))
	}
	if n.Mail != nil {
		sinks = append(sinks, checkMail(n.Mail))
	}
	if n.Syslog != nil {
		sinks = append(sinks, checkSyslog(n.Syslog))
	}
	if n.S3 != nil {
		sinks = append(sinks, checkS3(n.S3))
	}
	return sinks
}

// Check validates a notification. An error about one field is a *window.FieldError.
func Check(n *fleet.Notification) error {
	sinkErrs := checkSinks(n)
	if len(sinkErrs) != 1 {
		return problem("specify exactly one of Webhook, Slack, Teams, Mail, Syslog and S3")
	}

	usesUDP := n.Syslog != nil && hasScheme(n.Syslog.Server, "udp")
	usesProxy := n.Proxy != "" && n.Proxy != NoProxy
	if usesUDP && usesProxy {
		return invalid("Proxy", "an HTTP proxy cannot carry UDP: use tcp:// or tls://")
	}

	// Lead is how long before a maintenance window its announcement is sent.
	if n.Lead != "" && !slices.Contains(n.On, WindowUpcoming) {
		return invalid("Lead", "requires the preset %s", WindowUpcoming)
	}
	if Lead(n) == 0 { // it cannot be parsed, or is out of range
		return invalid("Lead", "invalid value %.40q: expected a duration from 1m to 30d, such as 24h", n.Lead)
	}

	// Heartbeats go to an external monitor, which raises an alarm when requests stop. It would count
	// any other event as a heartbeat too.
	selectsMore := len(n.On) > 1 || n.Pattern != ""
	if slices.Contains(n.On, Heartbeat) && (selectsMore || n.Webhook == nil) {
		return invalid("On", "%s requires a webhook, and no other preset or pattern", Heartbeat)
	}

	if err := sinkErrs[0]; err != nil {
		return err
	}
	if _, err := NewFilter(n); err != nil {
		return err
	}
	return cmp.Or(
		checkClientCert(n),
		window.InField("Description", CheckText(n.Description, maxDescription)),
		window.InField("CA", CheckCA(n.CA)),
		window.InField("Proxy", CheckProxy(n.Proxy)))
}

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

func checkMail(s *fleet.MailSink) error {
	err := cmp.Or(
		window.InField("Mail.Server", checkServer(s.Server, "smtp", "smtps", "smtp+insecure")),
		window.InField("Mail.From", checkAddress(s.From)),
		window.InField("Mail.User", checkOptional(s.User, checkPlain)),
		window.InField("Mail.Password", CheckSecret(s.Password)))
	switch {
	case err != nil:
		return err
	case len(s.To) == 0 || len(s.To) > MaxRecipients:
		return invalid("Mail.To", "expected 1 to %d addresses", MaxRecipients)
	case s.User == "" && s.Password != "":
		return invalid("Mail.User", "a password requires a user")
	case s.User != "" && s.Password == "":
		return invalid("Mail.Password", "a user requires a password")
	case s.User != "" && hasScheme(s.Server, "smtp+insecure"):
		return invalid("Mail.Server", "a password requires TLS: use smtp:// or smtps://")
	}

	for _, to := range s.To {
		if err := checkAddress(to); err != nil {
			return window.InField("Mail.To", err)
		}
	}
	return nil
}

func checkAddress(text string) error {
	if err := cmp.Or(checkPlain(text), CheckText(text, maxAddress)); err != nil {
		return err
	}
	if _, err := mail.ParseAddress(text); err != nil {
		return problem("invalid address %q: expected one such as ops@example.com", text)
	}
	return nil
}

func checkSyslog(s *fleet.SyslogSink) error {
	switch {
	case !slices.Contains([]string{"", fleet.FramingOctets, fleet.FramingNewline}, s.Framing):
		return invalid("Syslog.Framing", "invalid value %.40q: expected %s or %s", s.Framing, fleet.FramingOctets, fleet.FramingNewline)
	case s.Framing != "" && hasScheme(s.Server, "udp"):
		return invalid("Syslog.Framing", "requires tcp:// or tls://")
	}
	return window.InField("Syslog.Server", checkServer(s.Server, "tls", "tcp", "udp"))
}

func checkClientCert(n *fleet.Notification) error {
	// A URL that is stored as a secret has no visible scheme, so only http:// is ruled out.
	webhookOverTLS := n.Webhook != nil && !hasScheme(n.Webhook.URL, "http")
	syslogOverTLS := n.Syslog != nil && hasScheme(n.Syslog.Server, "tls")

	switch {
	case n.ClientCert == "" && n.ClientKey == "":
		return nil
	case n.ClientCert == "":
		return invalid("ClientCert", "a client key requires a certificate")
	case n.ClientKey == "":
		return invalid("ClientKey", "a client certificate requires its private key")
	case !webhookOverTLS && !syslogOverTLS:
		return invalid("ClientCert", "requires a webhook with https:// or a syslog server with tls://")
	case len(n.ClientCert) > maxCA:
		return invalid("ClientCert", "%d bytes exceed the limit of %d", len(n.ClientCert), maxCA)
	}
	return cmp.Or(window.InField("ClientCert", CheckCA(n.ClientCert)), window.InField("ClientKey", CheckSecret(n.ClientKey)))
}

func checkS3(s *fleet.S3Sink) error {
	path, isS3 := strings.CutPrefix(s.Location, "s3://")
	bucket, prefix, _ := strings.Cut(path, "/")
	parts := strings.Split(prefix, "/")
	hasDotPart := slices.Contains(parts, ".") || slices.Contains(parts, "..")
	switch {
	case !isS3 || !bucketPattern.MatchString(bucket):
		return invalid("S3.Location", "expected s3://BUCKET or s3://BUCKET/PREFIX; a bucket's name has 3 to 63 lowercase letters, digits, dots and hyphens")
	case strings.Contains(path, "//") || hasDotPart:
		return invalid("S3.Location", "no part of the prefix can be empty, . or ..")
	case !regionPattern.MatchString(s.Region):
		return invalid("S3.Region", "expected a region such as eu-central-1")
	case s.SecretKey == "":
		return invalid("S3.SecretKey", "a value is required")
	}

	checkEndpoint := func(text string) error { return checkServer(text, "https", "http") }

	// An access key only identifies the account, so it can be plain text as well as a secret.
	checkAccessKey := checkPlain
	if SecretName(s.AccessKey) != "" {
		checkAccessKey = CheckSecret
	}
	return cmp.Or(
		window.InField("S3.Location", cmp.Or(checkPlain(s.Location), CheckText(prefix, maxPrefix))),
		window.InField("S3.Endpoint", checkOptional(s.Endpoint, checkEndpoint)),
		window.InField("S3.AccessKey", checkAccessKey(s.AccessKey)),
		window.InField("S3.SecretKey", CheckSecret(s.SecretKey)))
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

// Notes returns warnings about settings that are valid but may not do what the author expects.
func Notes(n *fleet.Notification) (notes []string) {
	if len(n.On) == 0 && n.Pattern == "" {
		notes = append(notes, noEventsNote(n))
	}
	if p, err := eventpattern.Parse([]byte(n.Pattern)); err == nil {
		notes = append(notes, patternNotes(p)...)
	}
	return append(notes, sinkNotes(n)...)
}

func noEventsNote(n *fleet.Notification) string {
	switch {
	case n.S3 == nil:
		return `it selects no events, so it reports only the results of "fleet run --notify"`
	case n.S3.Inventory:
		return `it selects no events, so it stores the inventory, but no events other than the results of "fleet run --notify"`
	case n.S3.Output || n.S3.Recordings:
		return `it selects no events, so it stores only output, recordings and the results of "fleet run --notify"`
	}
	return `it selects no events, so it stores only the results and output of "fleet run --notify"`
}

func sinkNotes(n *fleet.Notification) (notes []string) {
	const unencrypted = "http:// is not encrypted"
	if hasScheme(WebURL(n), "http") {
		notes = append(notes, unencrypted)
	}

	switch {
	case n.Webhook != nil:
		if n.Webhook.SigningKey == "" && n.Webhook.Authorization == "" {
			notes = append(notes, "requests are not signed")
		}
	case n.Slack != nil, n.Teams != nil:
		if SecretName(WebURL(n)) == "" {
			notes = append(notes, "anyone who can read the notification can post to its URL; store the URL as a secret parameter instead")
		}
	case n.S3 != nil:
		if hasScheme(n.S3.Endpoint, "http") {
			notes = append(notes, unencrypted)
		}
	}

	if looksLikeTeams(n) {
		notes = append(notes, teamsNote)
	}
	return notes
}

// teamsHost matches the hosts of Teams workflows, and of the connectors that preceded them.
var teamsHost = lazyregexp.New(`(?i)(^|\.)(api\.powerplatform\.com|logic\.azure\.(com|us)|(webhook|outlook)\.office\.com)\.?$`)

const teamsNote = "the URL looks like a Microsoft Teams workflow, which accepts any request but shows only Adaptive Cards; if it is one, use --teams (Teams in a file)"

func looksLikeTeams(n *fleet.Notification) bool {
	u, err := url.Parse(strings.TrimSpace(WebURL(n)))
	return err == nil && n.Teams == nil && teamsHost.MatchString(u.Hostname())
}

// TestNotes returns what the user must still check after a test event was sent successfully. The
// references to secrets in n must have been replaced with their values.
func TestNotes(n *fleet.Notification) []string {
	const unacknowledged = "syslog has no acknowledgements: check that the server logged the event"
	switch {
	case looksLikeTeams(n):
		return []string{teamsNote}
	case n.Teams != nil:
		return []string{"Teams accepts a request before its workflow runs: check that the card appears, and otherwise see the workflow's run history"}
	case n.Syslog == nil:
		return nil
	case n.Syslog.Framing == fleet.FramingNewline || hasScheme(n.Syslog.Server, "udp"):
		return []string{unacknowledged}
	}
	return []string{unacknowledged, "a server that splits at newlines, such as syslog-ng's network() source, merges events unless you use --syslog-framing newline"}
}
