package sinks

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/scripts/smtptest"
)

func eventOnHost(detailType, host, status, summary string, failure bool) fleet.Event {
	e := sampleEvent(0, summary, failure)
	e.DetailType, e.Detail[fleet.EventHostName], e.Detail["status"] = detailType, host, status
	return e
}

func TestDigestGroupsEvents(t *testing.T) {
	m := &Message{Omitted: 7, OmittedFailures: 1, Events: []fleet.Event{
		sampleEvent(1, "Parameter /db/port changed", false), sampleEvent(2, "Parameter /db/port changed", false), sampleEvent(3, "Window patch failed", true),
		eventOnHost("Host State Change", "db1", "Back", "Host db1 is online again", false),
	}}
	for i := 1; i <= 500; i++ {
		host := fmt.Sprint("web", i)
		m.Events = append(m.Events, eventOnHost("Host State Change", host, "Lost", "Host "+host+" is offline", true))
		if i <= 4 {
			m.Events = append(m.Events, eventOnHost("Invocation", host, "Failed", "Command failed on "+host, true))
		}
	}
	const want = `[acme] 500 hosts are offline: web[1-500] (and 15 more events, including 6 failures)
- Nov 5 02:03:04 UTC FAILURE: 500 hosts are offline: web[1-500]
- Nov 5 02:03:04 UTC FAILURE: Command failed on web4 (the last of similar events on 4 hosts: web[1-4])
- Nov 5 02:03:04 UTC FAILURE: Window patch failed
- Nov 5 02:03:04 UTC Parameter /db/port changed (2 events)
- Nov 5 02:03:04 UTC Host db1 is online again
Not shown: 7 more events, including 1 failure. See: fleet event ls`
	texts := make(chan string, 2)
	s := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var body struct{ Text string }
		json.NewDecoder(r.Body).Decode(&body)
		texts <- body.Text
	}))
	defer s.Close()
	testcheck.NoError(t, sendOnce(t, fleet.Notification{Slack: &fleet.SlackSink{URL: s.URL}}, m))
	if got := <-texts; got != want || len(texts) > 0 {
		t.Errorf("got\n%s", got)
	}
}

func TestDigestKeepsOutcomesApart(t *testing.T) {
	m := &Message{}
	for i, outcome := range []string{"has: a.", "has: b.", "has: a.", "has: a.", "complies with rule x.", "complies with rule y."} {
		m.Events = append(m.Events, eventOnHost("Configuration Compliance State Change", fmt.Sprint("web", i), "", fmt.Sprint("Host web", i, " ", outcome), false))
	}
	if d := digestOf(m); len(d.items) != 3 || d.items[0].text != "Host web3 has: a. (the last of similar events on 4 hosts: web[0-3])" {
		t.Errorf("got %+v", d.items)
	}
}

func TestDigestIsBounded(t *testing.T) {
	m := &Message{}
	for i := range MaxBatch {
		m.Events = append(m.Events, sampleEvent(i, fmt.Sprint(i, strings.Repeat(" word", 30)), i == MaxBatch-1))
	}
	text := chatText(Config{}, m, chatEscaper)
	rest := fmt.Sprintf("Not shown: %d more events (", MaxBatch-strings.Count(text, "\n- "))
	if len(text) > maxChatText || !strings.HasPrefix(text, "[fleet] 999 word") || !strings.Contains(text, rest) {
		t.Error(text)
	}
}

var hostileTexts = []string{
	"x\r\nBcc: eve@example.org\r\n\r\nbody", "x\r\n.\r\nMAIL FROM:<eve@example.org>", "x\n.\n", ".", "=?utf-8?q?=0D=0ABcc:_eve?=",
	"x\n<11>1 - - sshd - - - forged", "x\x0020 <11>1 - - - - - - x", "\u0085\u2028\u202e\x1b[2J\x7f\xff😀",
	"<!channel> <!here> <@U123> <#C1> <!subteam^S1> <https://evil.example|click>", "@here @channel @everyone @all &#64;here &lt;!channel&gt;",
	"[click](https://evil.example) ![](//evil.example)", "@\u200bhere", strings.Repeat("<", 9000), strings.Repeat("é ", 9000),
}

var (
	activeChat  = regexp.MustCompile(`[<>]|@[^\x{200b}]|\]\(|://|&#|&lt;[^\x{200b}]`)
	syslogShape = regexp.MustCompile(`^<(27|30)>1 \S+ host fleet - [!-~]{1,32} - (\{[ -;=-~]*\})$`)
)

// hostileMessage has the text in each field that a host or an operator can influence.
func hostileMessage(text string) *Message {
	m := &Message{Events: []fleet.Event{sampleEvent(1, text, true)}}
	for i := range 5 {
		for _, detailType := range []string{"Host State Change", "Invocation"} {
			e := eventOnHost(detailType, fmt.Sprint(text, i), "Lost", fmt.Sprint(i, text), false)
			e.Resources, e.Detail["labels"], e.Detail["comment"] = []string{text}, map[string]any{text: text}, text
			m.Events = append(m.Events, e)
		}
	}
	return m
}

func FuzzInjection(f *testing.F) {
	for _, text := range hostileTexts {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		m := hostileMessage(text)
		cfg := Config{Name: text, Fleet: text, Notification: fleet.Notification{
			Mail: &fleet.MailSink{Server: "smtp://mail.example", From: "fleet@example.org", To: []string{"ops@example.org"}},
		}}
		checkLines := func(text string, starts ...string) {
			for line := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '\n' }) {
				if !utf8.ValidString(line) || strings.ContainsFunc(line, func(r rune) bool { return !unicode.IsGraphic(r) && r != '\u200b' }) ||
					!slices.ContainsFunc(starts, func(s string) bool { return strings.HasPrefix(line, s) }) {
					t.Errorf("line %q", line)
				}
			}
		}

		chat := chatText(cfg, m, chatEscaper)
		if len(chat) > maxChatText || activeChat.MatchString(chat) {
			t.Errorf("chat: %q", chat)
		}
		checkLines(chat, "[", "- Nov 5 ", "Not shown: ")

		sink, err := newMail(cfg)
		testcheck.NoError(t, err)
		var parsed smtptest.Message
		parsed.Raw, err = sink.(*mail).compose(m, nil)
		testcheck.NoError(t, err)
		testcheck.NoError(t, parsed.Decode())
		for key, values := range parsed.Header {
			if len(values) != 1 || !strings.Contains(" Date From To Subject Message-Id Auto-Submitted Mime-Version Content-Type Content-Transfer-Encoding ", " "+key+" ") {
				t.Errorf("header %s: %q", key, values)
			}
		}
		if strings.Contains(parsed.Subject, "\n") || slices.ContainsFunc(strings.Split(string(parsed.Raw), "\r\n"), func(line string) bool {
			return len(line) > 998 || strings.ContainsAny(line, "\r\n")
		}) {
			t.Errorf("mail: %q", parsed.Raw)
		}
		checkLines(parsed.Subject, "[")
		checkLines(strings.ReplaceAll(parsed.Body, "\r\n", "\n"), "- Nov 5 ", "Not shown: ", "Sent by ")

		for _, e := range m.Events[:3] {
			line, err := syslogLine("host", text, e)
			testcheck.NoError(t, err)
			var back fleet.Event
			if parts := syslogShape.FindSubmatch(line); len(line) > maxSyslog || parts == nil || json.Unmarshal(parts[2], &back) != nil {
				t.Fatalf("syslog: %q", line)
			}
			if back.ID != e.ID || back.Failure() != e.Failure() || back.Summary() != string([]rune(e.Summary())) && back.Detail["truncated"] != true {
				t.Errorf("syslog changed the event: %s", line)
			}
		}
	})
}

func TestDigestShowsEveryKindOfFailure(t *testing.T) {
	m := &Message{}
	add := func(detailType, summary string) {
		e := sampleEvent(len(m.Events), summary+strings.Repeat("部署<", 70), true)
		e.DetailType = detailType
		m.Events = append(m.Events, e)
	}
	for i := range 150 {
		add("EC2 Command Status-change Notification", fmt.Sprint("Command ", i))
	}
	for detailType, name := range typeNames {
		if name != "command" {
			add(detailType, name+"!")
		}
	}
	text := chatText(Config{}, m, chatEscaper)
	for _, name := range typeNames {
		if name != "command" && !strings.Contains(text, "FAILURE: "+name+"!") {
			t.Errorf("no failure of the kind %s", name)
		}
	}
	if t.Failed() || len(text) > maxChatText || !strings.Contains(text, "Not shown: 149 more events, including 149 failures (command failure: 149).") {
		t.Error(text)
	}
}
