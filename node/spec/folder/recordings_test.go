package folder

import (
	"bytes"
	"strings"
	"testing"
)

const (
	testAuditor   = "age1mupxlej3jzc8eafj0plzefwn0y97gll2fr3yvjn0vcqqnur965sq04xr8u"
	recordingFile = "kind: recording\nlabels: [env=prod, role!=ci]\nauditor: " + testAuditor + "\nsyslog: yes\n"
)

func TestRecordingPolicyFile(t *testing.T) {
	const want = `{"Labels":[{"Key":"env","Values":["prod"]}],"Without":[{"Key":"role","Values":["ci"]}],"Auditors":["` + testAuditor + `"],"Syslog":true}`
	if got, err := ParseRecordingPolicy([]byte(recordingFile)); err != nil || string(got) != want {
		t.Errorf("got %s, %v", got, err)
	}
	for extra, want := range map[string]string{"All: true": "either all hosts or", "Nodes: web1": "Nodes", "Without:": "is empty"} {
		if _, err := ParseRecordingPolicy([]byte(recordingFile + extra)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", extra, err, want)
		}
	}
}

func FuzzRecordingPolicyFile(f *testing.F) {
	f.Add([]byte(recordingFile))
	f.Fuzz(func(t *testing.T, content []byte) {
		stored, err := ParseRecordingPolicy(content)
		if err != nil {
			return
		}
		file, err := FormatRecordingPolicy(stored)
		if again, againErr := ParseRecordingPolicy(file); err != nil || againErr != nil || !bytes.Equal(again, stored) {
			t.Errorf("%s became %s: %v, %v", stored, again, err, againErr)
		}
	})
}
