package sinks

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
)

// maxChatText fits Discord, whose limit of 2,000 characters is the lowest.
const maxChatText = 1900

// slack posts digests to an incoming webhook of Slack, Mattermost, Rocket.Chat or Discord.
type slack struct {
	*endpoint
	cfg Config
}

func newSlack(cfg Config) (Sink, error) {
	e, err := newEndpoint(cfg, cfg.Slack.URL)
	return &slack{endpoint: e, cfg: cfg}, err
}

// chatEscaper disables mentions and links. HTML entities are enough for Slack. The other chat
// servers interpret plain @names and Markdown, and have no common escape syntax, so a
// zero-width space is inserted to break those up.
var chatEscaper = strings.NewReplacer(
	"&", "&amp;", "<", "&lt;\u200b", ">", "&gt;", "@", "@\u200b", "](", "]\u200b(", "://", ":\u200b//",
)

func chatText(cfg Config, m *Message, escaper *strings.Replacer) string {
	d := digestOf(m)
	title := escaper.Replace(d.title(cfg))
	if d.total == 1 && len(d.items[0].text) <= maxTitle {
		return title
	}
	return title + "\n" + d.list(maxChatText-len(title)-1, escaper.Replace)
}

func (s *slack) Send(ctx context.Context, m *Message) error {
	body, err := json.Marshal(map[string]any{
		"text":         chatText(s.cfg, m, chatEscaper),
		"mrkdwn":       false,
		"unfurl_links": false,
		"unfurl_media": false,
	})
	if err != nil {
		return err
	}

	return s.post(ctx, http.Header{}, body, func(status int, code string) bool {
		// Chat servers also answer 400 for a disabled or mistyped webhook, which can be fixed.
		if status == http.StatusBadRequest {
			return code == "invalid_payload"
		}
		return refusesBody(status, code)
	})
}
