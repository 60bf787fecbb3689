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
	"net/mail"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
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
