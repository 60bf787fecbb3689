package files

// Keeping the secrets in files out of a step's output.

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/lib/bounded"
	"fleet/node/lib/lazyregexp"
)

// minWrittenSecret is the length below which a secret of another document would match by chance.
const minWrittenSecret = 4

// mask hides secrets in a program's output, which can also quote a part of one.
// The program can read the files of any step, including those that a later step wrote in an earlier run,
// and those of other documents.
func (tx *transaction) mask(ctx context.Context, output string) string {
	lead := tx.steps[0]
	all := slices.Clone(tx.secrets)
	for _, other := range lead.step.Siblings.Steps {
		all = append(all, lead.step.Siblings.Secrets[other]...)
		// A step reports its own secret if that cannot be opened.
		_, _, _ = document.OpenSecrets([]string{fmt.Sprint(other.Inputs, other.Sources)}, func(name string, version uint32) (string, error) {
			value, _, err := lead.step.OpenSecrets(ctx, document.SecretMark(name, version))
			all = append(all, value)
			return "", err
		})
	}
	secrets := strings.Join(append(all, tx.otherSecretFiles(output)...), "\n")
	lines := strings.Split(secrets, "\n")

	// Of other documents' secrets, only whole lines and words are hidden. Hiding any part would
	// let someone who controls the output guess them letter by letter.
	writtenWords := map[string]bool{}
	for _, value := range lead.writtenSecrets() {
		if len(value) >= minWrittenSecret {
			lines = append(lines, value)
		}
		for _, w := range word.FindAllString(pemLabel.ReplaceAllString(value, ""), -1) {
			writtenWords[strings.ToLower(w)] = true
		}
	}

	// Longer lines come first, because one secret can contain another.
	slices.SortFunc(lines, func(a, b string) int { return len(b) - len(a) })
	for _, line := range lines {
		if line = strings.TrimSpace(line); line != "" {
			output = strings.ReplaceAll(output, line, "***")
		}
	}

	// nginx, for one, prints some values in lowercase. Short words would match a key by chance.
	folded := strings.ToLower(pemLabel.ReplaceAllString(secrets, ""))
	return word.ReplaceAllStringFunc(output, func(w string) string {
		lower := strings.ToLower(w)
		inOtherCase := len(w) >= 6 && strings.Contains(folded, lower)
		if strings.Contains(secrets, w) || inOtherCase || writtenWords[lower] {
			return "***"
		}
		return w
	})
}

var (
	absolutePath = lazyregexp.New(`/[^\s"':,;()]+`)
	pemLabel     = lazyregexp.New(`-----[A-Z ]+-----`)
)

// otherSecretFiles returns the content of each file that output names, if it has had a secret and
// the transaction did not write it. Which part is the secret is unknown.
func (tx *transaction) otherSecretFiles(output string) (contents []string) {
	paths := absolutePath.FindAllString(output, -1)
	slices.Sort(paths)
	for _, path := range slices.Compact(paths) {
		resolved, _ := filepath.EvalSymlinks(path) // "" has no marker
		if _, err := os.Stat(tx.steps[0].secretMarker(resolved)); err == nil && !slices.Contains(tx.changed, path) {
			content, _ := bounded.ReadFile(resolved, maxSavedFile) // fleet writes no larger file
			contents = append(contents, string(content))
		}
	}
	return contents
}
