package sinks

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	netmail "net/mail"
	"net/textproto"
	"net/url"
	"os"
	"slices"
	"strings"

	gomail "github.com/wneessen/go-mail"
	"github.com/wneessen/go-mail/smtp"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/notification"
)

// Size limits of a mail's body, in bytes.
const (
	maxMailText    = 32 << 10
	maxMailReports = 512 << 10
)

// mailPorts has the default port of each scheme.
var mailPorts = map[string]string{"smtp": "587", "smtps": "465", "smtp+insecure": "25"}

// mail sends each digest over a new SMTP connection.
type mail struct {
	cfg                   Config
	scheme, host, address string
	password              string
	from                  *netmail.Address
	to                    []*netmail.Address

	localRelay string // the address to use if nothing listens on address; see localRelayOf
}

func newMail(cfg Config) (Sink, error) {
	m := &mail{cfg: cfg, password: strings.TrimRight(cfg.Mail.Password, "\r\n")}
	var err error
	m.scheme, m.host, m.address, err = parseServer(cfg.Mail.Server, mailPorts)
	switch {
	case err != nil:
		return nil, err
	case m.scheme == "smtp+insecure" && m.password != "":
		return nil, errors.New("smtp+insecure:// would send the password unencrypted; use smtp:// or smtps://")
	case (cfg.Mail.User == "") != (m.password == ""):
		return nil, errors.New("specify both a user and a password, or neither")
	case len(cfg.Mail.To) == 0:
		return nil, errors.New("specify at least one recipient")
	}

	m.localRelay = localRelayOf(cfg)

	m.from, err = parseMailAddress(cfg.Mail.From)
	if err != nil {
		return nil, err
	}
	for _, text := range cfg.Mail.To {
		to, err := parseMailAddress(text)
		if err != nil {
			return nil, err
		}
		m.to = append(m.to, to)
	}
	return m, nil
}

// localRelayOf returns port 25 for smtp://localhost, and otherwise "". A mail server for local
// programs usually listens only there, and has no trusted certificate. TLS is not needed, because
// the connection stays on this host and carries no password.
func localRelayOf(cfg Config) string {
	u, err := url.Parse(strings.TrimSpace(cfg.Mail.Server))
	if err != nil || u.Scheme != "smtp" || u.Port() != "" {
		return ""
	}

	loopback := strings.EqualFold(u.Hostname(), "localhost") || net.ParseIP(u.Hostname()).IsLoopback()
	proxied := cfg.Proxy != "" && cfg.Proxy != notification.NoProxy
	if !loopback || proxied || cfg.Mail.User != "" {
		return ""
	}
	return net.JoinHostPort(u.Hostname(), mailPorts["smtp+insecure"])
}

func parseMailAddress(text string) (*netmail.Address, error) {
	a, err := netmail.ParseAddress(strings.TrimSpace(text))
	if err != nil {
		return nil, fmt.Errorf("invalid mail address %q: %w", text, err)
	}
	return a, nil
}

func (*mail) Close() {}

// envelopeAddress returns an address in angle brackets, without its display name.
func envelopeAddress(a *netmail.Address) string {
	return (&netmail.Address{Address: a.Address}).String()
}

// Send succeeds if any recipient is accepted. Waiting for all would let one full mailbox
// delay every later message to the others.
func (m *mail) Send(ctx context.Context, msg *Message) error {
	conn, err := m.cfg.route().Dial(ctx, "tcp", m.address)
	if err == nil {
		return m.sendOver(ctx, conn, msg)
	}
	if m.localRelay == "" {
		return err
	}

	conn, relayErr := m.cfg.route().Dial(ctx, "tcp", m.localRelay)
	if relayErr != nil {
		return fmt.Errorf("%w; %w", err, relayErr)
	}
	if peer, _ := conn.RemoteAddr().(*net.TCPAddr); peer == nil || !peer.IP.IsLoopback() {
		conn.Close()
		return err // the resolver has another address for "localhost"
	}

	relay := *m
	relay.scheme, relay.address = "smtp+insecure", m.localRelay
	return relay.sendOver(ctx, conn, msg)
}

// sendOver sends a message, and closes conn.
func (m *mail) sendOver(ctx context.Context, conn net.Conn, msg *Message) error {
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()

	const maxServerBytes = 1 << 20
	client, err := m.greet(limitedConn{Conn: conn, reader: bounded.Reader(conn, maxServerBytes)})
	if err != nil {
		return err
	}
	if err := client.Mail(envelopeAddress(m.from)); err != nil {
		return m.failure("sender "+m.from.Address, err)
	}

	accepted, refused := m.addRecipients(client, msg.Only)
	if accepted == 0 {
		return cmp.Or(refused.Err(), errors.New("the message has no recipient"))
	}

	text, err := m.compose(msg, refused)
	if err != nil {
		return err
	}
	data, err := client.Data()
	if err != nil {
		return m.failure("DATA", err)
	}
	if _, err := data.Write(text); err != nil {
		return m.failure("DATA", err)
	}
	if err := data.Close(); err != nil {
		return &Error{Err: m.failure("message", err), Rejected: isPermanent(err)}
	}

	msg.Refused = refused
	_ = client.Text.PrintfLine("QUIT") // the message is accepted, whatever follows
	return nil
}

// addRecipients names the recipients to the server. only is as in Message.
func (m *mail) addRecipients(client *smtp.Client, only []string) (accepted int, refused Refusals) {
	for _, to := range m.to {
		if len(only) > 0 && !slices.Contains(only, to.Address) {
			continue
		}

		if err := client.Rcpt(envelopeAddress(to)); err != nil {
			reason := m.failure("recipient "+to.Address, err).Error()
			refused = append(refused, Refusal{Recipient: to.Address, Reason: reason, Temporary: !isPermanent(err)})
		} else {
			accepted++
		}
	}
	return accepted, refused
}

// isPermanent reports whether an error is a 5xx reply.
func isPermanent(err error) bool {
	reply, ok := errors.AsType[*textproto.Error](err)
	return ok && reply.Code/100 == 5
}

// limitedConn bounds what a server can make the client buffer.
type limitedConn struct {
	net.Conn
	reader io.Reader
}

func (c limitedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }

// greet returns a client that is encrypted and authenticated as the notification requires.
func (m *mail) greet(conn net.Conn) (*smtp.Client, error) {
	config, err := m.cfg.route().TLSConfig(m.host)
	if err != nil {
		return nil, err
	}
	if m.scheme == "smtps" {
		conn = tls.Client(conn, config)
	}
	client, err := smtp.NewClient(conn, m.host)
	if err != nil {
		return nil, m.failure("greeting (a port with implicit TLS needs smtps://, any other smtp://)", err)
	}

	international := func(a *netmail.Address) bool {
		return strings.ContainsFunc(a.Address, func(r rune) bool { return r > '~' })
	}
	needsUTF8 := international(m.from) || slices.ContainsFunc(m.to, international)
	client.SkipSMTPUTF8(!needsUTF8)
	if err := client.Hello(ownName("localhost")); err != nil {
		return nil, m.failure("EHLO", err)
	}

	if m.scheme == "smtp" {
		if ok, _ := client.Extension("STARTTLS"); !ok {
			return nil, fmt.Errorf("%s does not offer STARTTLS; to send unencrypted mail, use smtp+insecure://", m.address)
		}
		if err := client.StartTLS(config); err != nil {
			return nil, m.failure("STARTTLS", err)
		}
	}

	if m.password == "" {
		return client, nil
	}
	if err := m.authenticate(client); err != nil {
		return nil, err
	}
	return client, nil
}

// authenticate logs in with a mechanism that the server offers.
func (m *mail) authenticate(client *smtp.Client) error {
	const noIdentity, allowUnencrypted = "", false
	user := m.cfg.Mail.User

	var auth smtp.Auth
	_, offered := client.Extension("AUTH")
	switch mechanisms := strings.Fields(strings.ToUpper(offered)); {
	case slices.Contains(mechanisms, "PLAIN"):
		auth = smtp.PlainAuth(noIdentity, user, m.password, m.host, allowUnencrypted)
	case slices.Contains(mechanisms, "LOGIN"):
		auth = smtp.LoginAuth(user, m.password, m.host, allowUnencrypted)
	default:
		return fmt.Errorf("%s offers neither PLAIN nor LOGIN authentication", m.address)
	}

	if err := client.Auth(auth); err != nil {
		return m.loginFailure(err)
	}
	return nil
}

// loginFailure reports only the codes of a reply, because the server's text could echo the password
// in any encoding.
func (m *mail) loginFailure(err error) error {
	reply, ok := errors.AsType[*textproto.Error](err)
	if !ok {
		return fmt.Errorf("%s did not complete the login of %s", m.address, m.cfg.Mail.User)
	}

	status := enhancedStatus.FindString(reply.Msg)
	codes := strings.TrimSpace(fmt.Sprint(reply.Code, " ", status))
	return fmt.Errorf("%s refused the login of %s with code %s%s", m.address, m.cfg.Mail.User, codes, loginHints[status])
}

// enhancedStatus matches the RFC 3463 code at the start of a reply's text.
var enhancedStatus = lazyregexp.New(`^[45]\.\d{1,3}\.\d{1,3}\b`)

// loginHints explains the enhanced status codes with which a correct password can be refused.
var loginHints = map[string]string{
	"5.7.139": ": unless the password is wrong, Microsoft 365 has disabled SMTP passwords for this account; use its SMTP relay, which needs none",
	"5.7.30":  ": Microsoft 365 does not accept SMTP passwords; use its SMTP relay, which needs none",
}

// failure describes a step that failed.
func (m *mail) failure(step string, err error) error {
	// An error about a malformed reply quotes it. Drop that excerpt, which could echo a secret.
	text := quoted.ReplaceAllString(err.Error(), "")
	if reply, ok := errors.AsType[*textproto.Error](err); ok {
		text = fmt.Sprint(reply.Code, " ", reply.Msg)
	}

	const maxReason = 200
	redacted := newRedactor(m.cfg).Replace(text)
	reason := clip(oneLine(redacted), maxReason)
	return fmt.Errorf("%s: %s: %s", m.address, step, reason)
}

// messageID depends only on the notification and the events, so a retry has the same ID.
func (m *mail) messageID(msg *Message) string {
	identity := fmt.Sprintf("%q %q %d", m.cfg.Fleet, m.cfg.Name, msg.Omitted)
	for _, e := range msg.Events {
		identity += e.ID
	}
	atDomain := m.from.Address[strings.LastIndex(m.from.Address, "@"):]
	return fleet.Sum([]byte(identity)).String()[:32] + atDomain
}

// compose returns the message, with its headers.
func (m *mail) compose(msg *Message, refused Refusals) ([]byte, error) {
	d := digestOf(msg)
	noEscaping := func(s string) string { return s } // the body is plain text
	body := d.list(maxMailText, noEscaping) + "\n\n"
	for _, e := range msg.Events {
		report := cmp.Or(e.Text(fleet.EventReport), approvalDetails(&e))
		if strings.Contains(body, report) {
			continue // no report, or one that another event has already added
		}
		if len(body) >= maxMailReports {
			body += "Further reports are left out. See: fleet patch report --since 7d\n"
			break
		}
		body += report + "\n"
	}
	for _, refusal := range refused {
		body += "Not delivered to everyone: " + refusal.Reason + "\n"
	}
	body += fmt.Sprintf("Sent by notification %s of fleet %s.\n", oneLine(m.cfg.Name), oneLine(m.cfg.Fleet))

	out := gomail.NewMsg(gomail.WithNoDefaultUserAgent())
	out.FromMailAddress(m.from)
	out.ToMailAddress(m.to...)
	out.Subject(strings.ReplaceAll(d.title(m.cfg), "=?", "= ?")) // stop mail clients from decoding it as an RFC 2047 encoded word
	out.SetMessageIDWithValue(m.messageID(msg))
	out.SetGenHeader("Auto-Submitted", "auto-generated")
	out.SetBodyString(gomail.TypeTextPlain, body)

	var b bytes.Buffer
	_, err := out.WriteTo(&b)
	return b.Bytes(), err
}

// approvalDetails spells out a request for approval, whose line in the digest may be shortened. It returns
// "" for other events.
func approvalDetails(e *fleet.Event) string {
	var text string
	for _, field := range []struct{ label, key string }{
		{"Access", fleet.EventAccess}, {"Duration", fleet.EventDuration}, {"Answer at", fleet.EventURL},
	} {
		if value := e.Text(field.key); value != "" {
			text += "  " + field.label + ": " + oneLine(value) + "\n"
		}
	}
	if text == "" {
		return ""
	}
	return fmt.Sprintf("Request %.8s of %s\n%s", oneLine(e.Text("execution-id")), oneLine(e.Text("requester")), text)
}

var validHostName = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9.-]{0,252}$`)

// ownName returns the host name, or the fallback if that name is not valid in a protocol header.
func ownName(otherwise string) string {
	if name, _ := os.Hostname(); validHostName.MatchString(name) {
		return name
	}
	return otherwise
}
