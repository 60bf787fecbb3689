package document

import (
	"maps"
	"testing"
)

func TestNullInHTTPSource(t *testing.T) {
	s := Step{Action: ActionDownload, Inputs: map[string]any{
		"sourceType": "HTTP",
		"sourceInfo": `{"url": "https://example.com/f", "username": null, "password": null, "sha256": null}`,
	}}

	// A null checksum must not turn off verification.
	want := map[string]string{"url": "https://example.com/f", "sha256": "null"}
	if source, err := s.Download(nil); err != nil || !maps.Equal(source.Info, want) {
		t.Errorf("got %q, %v, want %q", source.Info, err, want)
	}
}
