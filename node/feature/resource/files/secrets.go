package files

// A program that checks a configuration file often quotes the line or word that it rejects, as in
// `unknown directive "hunter2"`. That can be a secret, so this file masks the program's output.
//
// The program can read any file of the host, so there are three sources of secrets:
//
//   - all steps of this document, since even a later step may have written its file in an earlier run;
//   - the files that the output names, if fleet has ever written a secret to them;
//   - the secrets that any document has written to this host's files (writtenSecrets).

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

// minFoldedWord is the length below which a word would match part of a key by chance, if case is ignored.
const minFoldedWord = 6

// mask hides secrets in a program's output: first their whole lines, and then single words. If it cannot
// know all secrets, it hides the whole output.
func (tx *transaction) mask(ctx context.Context, output string) string {
	if record := tx.steps[0].unusableRecord(); record != "" && output != "" {
		return "its output is hidden until the steps that write secrets to files run again and rebuild " + record
	}

	all := slices.Concat(tx.documentSecrets(ctx), tx.otherSecretFiles(output))
	secrets := strings.Join(all, "\n")
	lines := strings.Split(secrets, "\n") // one secret can have several lines

	// Of other documents' secrets, only whole lines and words are hidden. Hiding any part would
	// let someone who controls the output guess them letter by letter.
	writtenWords := map[string]bool{}
	for _, value := range tx.steps[0].writtenSecrets() {
		if len(value) >= minWrittenSecret {
			lines = append(lines, value)
		}
		for _, w := range word.FindAllString(withoutPEMLabels(value), -1) {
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

		// OpenSecrets serves only to call collect for each placeholder in the step's inputs and files.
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
	// nginx, for one, prints some values in lowercase.
	folded := strings.ToLower(withoutPEMLabels(secrets))
	return word.ReplaceAllStringFunc(output, func(w string) string {
		lower := strings.ToLower(w)
		inOtherCase := len(w) >= minFoldedWord && strings.Contains(folded, lower)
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

// withoutPEMLabels removes labels such as -----BEGIN CERTIFICATE-----. Their words are not secret,
// and are common in error messages.
func withoutPEMLabels(secret string) string { return pemLabel.ReplaceAllString(secret, "") }

// otherSecretFiles returns the content of each file that output names, if it has had a secret and
// the transaction did not write it. Which part is the secret is unknown.
func (tx *transaction) otherSecretFiles(output string) (contents []string) {
	paths := absolutePath.FindAllString(output, -1)
	slices.Sort(paths)
	for _, path := range slices.Compact(paths) {
		if slices.Contains(tx.changed, path) {
			continue
		}
		resolved, _ := filepath.EvalSymlinks(path) // an error leaves "", which has no marker
		if _, err := os.Stat(tx.steps[0].secretMarker(resolved)); err != nil {
			continue // only a path that has had a secret has a marker
		}

		content, _ := bounded.ReadFile(resolved, maxSavedFile) // fleet writes no larger file
		contents = append(contents, string(content))
	}
	return contents
}
