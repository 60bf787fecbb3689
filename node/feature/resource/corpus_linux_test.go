package resource

import (
	"os"
	"testing"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/lib/testcheck"
)

// corpusStep is a file step that reloads a service, on a host with the data directory dir.
func corpusStep(t *testing.T, dir, service string) *step {
	inputs := rigInputs{"path": "/etc/app.conf", "content": "port = 80\n", "owner": "app", "mode": "0640"}
	return &step{
		Task:     &runcmd.Task{Step: &document.Step{Action: "fleet:file", Inputs: inputs}},
		guard:    newGuard(&rig{t: t, data: dir}),
		file:     &fileStep{fileInputs: fileInputs{path: "/etc/app.conf", service: fileService{unit: service, verb: "reload"}}},
		reported: []string{"content"},
	}
}

// The notes of each release since 0.4.0 are found under the same names, and mean the same.
func TestCorpus(t *testing.T) {
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		s := corpusStep(t, dir, "app.service")
		testcheck.NoError(t, s.recordLoaded())
		testcheck.NoError(t, s.noteAccount(earlierExpiry, "ada", "21000"))
		testcheck.NoError(t, s.noteAccount(earlierGroup, "ada", "1500"))
	}

	for _, dir := range testcheck.Corpora(t) {
		s := corpusStep(t, dir, "app.service")
		if expiry, group := s.accountNote(earlierExpiry, "ada"), s.accountNote(earlierGroup, "ada"); expiry != "21000" || group != "1500" {
			t.Errorf("%s: got the expiry %q and the group %q, want 21000 and 1500", dir, expiry, group)
		}

		if s.isUnloaded() {
			t.Errorf("%s: the service that loaded the file would be reloaded again", dir)
		}
		if !corpusStep(t, dir, "other.service").isUnloaded() {
			t.Errorf("%s: a service that has not loaded the file would not be reloaded", dir)
		}
	}
}
