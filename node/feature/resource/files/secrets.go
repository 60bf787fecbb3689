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
	all := slices.Concat(tx.documentSecrets(ctx), tx.otherSecretFiles(output))
	secrets := strings.Join(all, "\n")
	lines := strings.Split(secrets, "\n")

	// Of other documents' secrets, only whole lines and words are hidden. Hiding any part would
	// let someone who controls the output guess them letter by letter.
	writtenWords := map[string]bool{}
	for _, value := range tx.steps[0].writtenSecrets() {
		if len(value) >= minWrittenSecret {
			lines = append(lines, value)
		}
		for _, w := range word.FindAllString(pemLabel.ReplaceAllString(value, ""), -1) {
			writtenWords[strings.ToLower(w)] = true
		}
	}

	output = maskLines(output, lines)
	return maskWords(output, secrets, writtenWords)
}

// documentSecrets returns the values of the secrets that any step of the document uses.
func (tx *transaction) documentSecrets(ctx context.Context) []string {
	step := tx.steps[0].step
	values := slices.Clone(tx.secrets)
	collect := func(name string, version uint32) (string, error) {
		value, _, err := step.OpenSecrets(ctx, document.SecretMark(name, version))
		values = append(values, value)
		return "", err
	}

	for _, other := range step.Siblings.Steps {
		values = append(values, step.Siblings.Secrets[other]...)

		// If a secret cannot be opened, the step that uses it reports the error.
		text := fmt.Sprint(other.Inputs, other.Sources)
		_, _, _ = document.OpenSecrets([]string{text}, collect)
	}
	return values
}

// maskLines hides each of the lines in output. It reorders lines.
func maskLines(output string, lines []string) string {
	// Longer lines come first, because one secret can contain another.
	slices.SortFunc(lines, func(a, b string) int { return len(b) - len(a) })
	for _, line := range lines {
		if line = strings.TrimSpace(line); line != "" {
			output = strings.ReplaceAll(output, line, "***")
		}
	}
	return output
}

// maskWords hides each word of output that occurs anywhere in secrets, or whose lowercase form is
// in writtenWords.
func maskWords(output, secrets string, writtenWords map[string]bool) string {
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
