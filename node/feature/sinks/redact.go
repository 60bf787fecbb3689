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

// secretsOf returns a replacer that hides credentials in the forms in which they are sent.
// It is the second defense: sinks quote as little of a server's answer as they can.
func secretsOf(cfg Config) *strings.Replacer {
	var all []string
	password := func(user, password string) {
		if password = strings.TrimSpace(password); password != "" {
			encode := base64.RawStdEncoding.EncodeToString
			all = append(all,
				password,
				encode([]byte(password)),          // SMTP LOGIN
				encode([]byte(user+":"+password)), // HTTP Basic
				encode([]byte("\x00"+user+"\x00"+password)), // SMTP PLAIN
			)
		}
	}

	tokens := func(text string) {
		for token := range strings.FieldsFuncSeq(text, func(r rune) bool { return strings.ContainsRune("/?&= \n", r) }) {
			if len(token) >= 8 { // shorter ones are words such as "hooks"
				all = append(all, token)
			}
		}
	}

	address := func(text string) {
		if u, err := url.Parse(strings.TrimSpace(text)); err == nil {
			secret, _ := u.User.Password()
			password(u.User.Username(), secret)
			tokens(u.RequestURI())
			tokens(u.Path)
		}
	}

	address(cfg.Proxy)
	if !strings.Contains(cfg.Proxy, "://") {
		address("http://" + cfg.Proxy)
	}
	switch {
	case cfg.Webhook != nil:
		address(cfg.Webhook.URL)
		password("", cfg.Webhook.SigningKey)
		password("", cfg.Webhook.Authorization)
		tokens(cfg.Webhook.Authorization)
	case cfg.Slack != nil:
		address(cfg.Slack.URL)
	case cfg.Teams != nil:
		address(cfg.Teams.URL)
	case cfg.Mail != nil:
		password(cfg.Mail.User, cfg.Mail.Password)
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
