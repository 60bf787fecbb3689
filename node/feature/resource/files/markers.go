package files

// A host remembers where it has written secrets, so that it can mask them for other documents too.

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/lazyregexp"
	"fleet/node/lib/private"
)

// secretsDir has a marker for each path that has ever had a secret.
const secretsDir = "secret-files"

// maxEarlierLines limits what a marker keeps from other steps and earlier runs.
const maxEarlierLines = 256

// secretPlaces is the content of a marker. It has no values: those are read from the file itself.
type secretPlaces struct {
	Path  string   `json:"Path"`
	Lines []string `json:"Lines"` // such as "password = (secret /db/password)", the newest last
}

// maskedSecret matches what stands for one line of a secret in content.masked.
var maskedSecret = lazyregexp.New(`\(secret [\w./-]+\)`)

// anySecretLine is an element of secretPlaces.Lines with which every line of the file counts as a secret.
const anySecretLine = "(secret unknown)"

func (s *fileStep) secretMarker(path string) string {
	return filepath.Join(s.step.Host.File(secretsDir), markerName(path))
}

func markerName(path string) string { return fleet.Sum([]byte(path)).String() }

// readMarker returns no places, and so no Path, if the marker is missing, damaged or empty, as those
// of 0.4.0 are.
func readMarker(marker string) (places secretPlaces) {
	text, err := bounded.ReadFile(marker, maxSavedFile)
	if err != nil || json.Unmarshal(text, &places) != nil || markerName(places.Path) != filepath.Base(marker) {
		return secretPlaces{}
	}
	return places
}

// unusableRecord returns the path of a marker, or of their directory, that does not tell where its
// secrets are. Any output can then contain them. It returns "" if all markers are usable.
func (s *fileStep) unusableRecord() string {
	dir := s.step.Host.File(secretsDir)
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return dir
	}

	for _, entry := range entries {
		if _, err := fleet.ParseDigest(entry.Name()); err != nil {
			continue // a temporary file
		}
		if marker := filepath.Join(dir, entry.Name()); readMarker(marker).Path == "" {
			return marker
		}
	}
	return ""
}

// markSecret adds the lines of c that have a secret to the marker of a path.
func (s *fileStep) markSecret(path string, c content) error {
	marker := s.secretMarker(path)
	places := readMarker(marker)

	// A damaged marker may have had the lines of other steps.
	if info, err := os.Stat(marker); err == nil && info.Size() > 0 && places.Path == "" {
		places.Lines = []string{anySecretLine}
	}

	var own []string
	upToDate := places.Path == path
	for line := range strings.Lines(c.masked) {
		line = strings.TrimSpace(line)
		if maskedSecret.MatchString(line) && !slices.Contains(own, line) {
			own = append(own, line)
			upToDate = upToDate && slices.Contains(places.Lines, line)
		}
	}
	if upToDate {
		return nil
	}

	// Several steps can edit one file, and a rollback restores earlier lines.
	earlier := slices.DeleteFunc(places.Lines, func(line string) bool { return slices.Contains(own, line) })
	earlier = earlier[max(0, len(earlier)-maxEarlierLines):]

	text, err := json.Marshal(secretPlaces{Path: path, Lines: slices.Concat(earlier, own)})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(marker), 0o700); err != nil {
		return err
	}
	return private.Replace(marker, text, 0o600)
}

// writtenSecrets returns the lines of the secrets that are in this host's files.
func (s *fileStep) writtenSecrets() (values []string) {
	dir := s.step.Host.File(secretsDir)
	markers, _ := os.ReadDir(dir) // it is missing until the first secret
	for _, marker := range markers {
		values = append(values, readMarker(filepath.Join(dir, marker.Name())).values()...)
	}
	return values
}

// values returns what the file has in the places of secrets. If a secret fills a whole line,
// every line of the file counts.
func (p secretPlaces) values() (values []string) {
	text := readRegularFile(p.Path)
	for _, masked := range p.Lines {
		// A line has no line feed, so one can hold the place of each secret during the quoting.
		quoted := regexp.QuoteMeta(maskedSecret.ReplaceAllString(masked, "\n"))
		pattern, err := regexp.Compile("^" + strings.ReplaceAll(quoted, "\n", "(.*)") + "$")
		if err != nil {
			return strings.Split(text, "\n") // too large to tell which part is the secret
		}

		for line := range strings.Lines(text) {
			if match := pattern.FindStringSubmatch(strings.TrimSpace(line)); match != nil {
				values = append(values, match[1:]...)
			}
		}
	}
	return values
}

// readRegularFile returns "" if the file is gone, or if its owner has replaced it, as with a pipe.
func readRegularFile(path string) string {
	// Merely opening a device can have an effect, so the type is checked before and after.
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return ""
	}

	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return ""
	}
	defer f.Close()

	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	text, _ := bounded.Excerpt(f, maxSavedFile) // a check cannot print an unreadable part either
	return string(text)
}
