package files

import (
	"os"
	"slices"
	"testing"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/resource/converge"
	"fleet/node/lib/testcheck"
)

// corpusStep is a file step that reloads a service, on a host with the data directory dir.
func corpusStep(dir, service string) *fileStep {
	inputs := map[string]any{"path": "/etc/app.conf", "content": "port = 80\n", "owner": "app", "mode": "0640"}
	return &fileStep{
		fileInputs: fileInputs{path: "/etc/app.conf", service: fileService{unit: service, verb: "reload"}},
		step: &converge.Step{
			Task:     &runcmd.Task{Step: &document.Step{Action: "fleet:file", Inputs: inputs}},
			Host:     hostIn(dir),
			Reported: []string{"content"},
		},
	}
}

// The records of each release since 0.4.0 are found under the same names, and mean the same.
func TestCorpus(t *testing.T) {
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		s := corpusStep(dir, "app.service")
		testcheck.NoError(t, s.recordLoaded())
	}

	for _, dir := range testcheck.Corpora(t) {
		s := corpusStep(dir, "app.service")
		if s.hasMissedReload() {
			t.Errorf("%s: the service that loaded the file would be reloaded again", dir)
		}
		if !corpusStep(dir, "other.service").hasMissedReload() {
			t.Errorf("%s: a service that has not loaded the file would not be reloaded", dir)
		}
	}
}

// The markers of each release since 0.5.0 still locate the secrets in a file.
func TestCorpusSecretMarkers(t *testing.T) {
	const (
		path = "/etc/app.conf"
		line = "password = (secret /db/password)"
	)
	if dir := os.Getenv("FLEET_CORPUS"); dir != "" {
		testcheck.NoError(t, corpusStep(dir, "app.service").markSecret(path, content{masked: "port = 80\n" + line + "\n"}))
	}

	for _, dir := range testcheck.CorporaSince(t, "0.5.0") {
		got := readMarker(corpusStep(dir, "app.service").secretMarker(path))
		if got.Path != path || !slices.Equal(got.Lines, []string{line}) {
			t.Errorf("%s: got %+v, want the line %q of %s", dir, got, line, path)
		}
	}
}
