package sinks

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"net/url"
	"slices"
	"strings"
	"unicode"
)

const maxErrorText = 400

// guarded bounds the time of each attempt, and makes its errors safe to store and show.
type guarded struct {
	Sink
	secrets *strings.Replacer
}

func (g *guarded) Send(ctx context.Context, m *Message) error {
	ctx, cancel := context.WithTimeout(ctx, sendTime)
	defer cancel()
	err := g.Sink.Send(ctx, m)
	if err == nil {
		return nil
	}

	text := g.secrets.Replace(err.Error())
	if ctx.Err() != nil {
		text = context.Cause(ctx).Error() + ": " + text
	}
	safe := errors.New(clip(oneLine(text), maxErrorText))
	if e, ok := errors.AsType[*Error](err); ok {
		return &Error{Err: safe, Rejected: e.Rejected, RetryAfter: e.RetryAfter}
	}
	return safe
}

// secretList collects credentials in the forms in which they are sent.
type secretList []string

func (l *secretList) addPassword(user, password string) {
	password = strings.TrimSpace(password)
	if password == "" {
		return
	}
	encode := base64.RawStdEncoding.EncodeToString
	*l = append(*l,
		password,
		encode([]byte(password)),          // SMTP LOGIN
		encode([]byte(user+":"+password)), // HTTP Basic
		encode([]byte("\x00"+user+"\x00"+password)), // SMTP PLAIN
	)
}

// addTokens adds the long parts of a path, query or header value.
func (l *secretList) addTokens(text string) {
	isSeparator := func(r rune) bool { return strings.ContainsRune("/?&= \n", r) }
	for token := range strings.FieldsFuncSeq(text, isSeparator) {
		if len(token) >= 8 { // shorter ones are words such as "hooks"
			*l = append(*l, token)
		}
	}
}

func (l *secretList) addURL(text string) {
	u, err := url.Parse(strings.TrimSpace(text))
	if err != nil {
		return
	}
	password, _ := u.User.Password()
	l.addPassword(u.User.Username(), password)
	l.addTokens(u.RequestURI())
	l.addTokens(u.Path) // without percent-encoding
}

// newRedactor returns a replacer that hides the credentials of a notification.
// It is the second defense: sinks quote as little of a server's answer as they can.
func newRedactor(cfg Config) *strings.Replacer {
	var all secretList
	all.addURL(cfg.Proxy)
	if !strings.Contains(cfg.Proxy, "://") {
		all.addURL("http://" + cfg.Proxy)
	}
	switch {
	case cfg.Webhook != nil:
		all.addURL(cfg.Webhook.URL)
		all.addPassword("", cfg.Webhook.SigningKey)
		all.addPassword("", cfg.Webhook.Authorization)
		all.addTokens(cfg.Webhook.Authorization)
	case cfg.Slack != nil:
		all.addURL(cfg.Slack.URL)
	case cfg.Teams != nil:
		all.addURL(cfg.Teams.URL)
	case cfg.Mail != nil:
		all.addPassword(cfg.Mail.User, cfg.Mail.Password)
	}

	// The longest come first, because one secret can be a prefix of another.
	slices.SortFunc(all, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	var pairs []string
	for _, secret := range all {
		pairs = append(pairs, secret, "(secret)")
	}
	return strings.NewReplacer(pairs...)
}

// oneLine returns valid UTF-8 without line breaks, control characters or invisible formatting.
func oneLine(text string) string {
	printable := strings.Map(func(r rune) rune {
		if !unicode.IsGraphic(r) {
			return ' '
		}
		return r
	}, text)
	return strings.Join(strings.Fields(printable), " ")
}

// clip truncates text to at most limit bytes, which must be 3 or more.
func clip(text string, limit int) string {
	const mark = "..."
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit-len(mark)], "") + mark
}
