package sinks

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/system/outbound/s3test"
)

func TestS3StoresEachMessageOnce(t *testing.T) {
	t.Parallel()
	server := s3test.Start(t)
	cfg := Config{Notification: fleet.Notification{Proxy: "none", S3: &fleet.S3Sink{
		Location: "s3://bucket/my fleet/", Endpoint: server.Endpoint, AccessKey: s3test.AccessKey, SecretKey: s3test.SecretKey,
	}}}
	send := func(events []fleet.Event) error {
		sink, err := New(cfg)
		testcheck.NoError(t, err)
		defer sink.Close()
		return sink.Send(t.Context(), &Message{Events: events})
	}
	events := []fleet.Event{{ID: "a", Time: "2026-03-04T23:59:59Z", Detail: map[string]any{"summary": "two\nlines"}}, {ID: "b", Time: "2026-03-05T00:00:00Z"}}
	testcheck.NoError(t, send(events))
	testcheck.NoError(t, send(events))
	testcheck.NoError(t, send(events[:1]))
	cfg.Confined = true
	if err := send(events[1:]); err == nil {
		t.Error("a confined sink reached the loopback address")
	}
	stored := map[string]int{}
	for key, content := range server.Objects(t) {
		if !regexp.MustCompile(`^my fleet/events/2026/03/04/20260304T235959Z-[0-9a-f]{24}\.jsonl$`).MatchString(key) {
			t.Errorf("key %q", key)
		}
		for line := range strings.Lines(content) {
			var e fleet.Event
			testcheck.NoError(t, json.Unmarshal([]byte(line), &e))
			stored[e.ID]++
		}
	}
	if stored["a"] != 2 || stored["b"] != 1 {
		t.Errorf("stored %v", stored)
	}
}
