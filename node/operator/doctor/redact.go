package doctor

// This file removes secrets from the text of a support bundle. It replaces the exact strings in this
// host's key files, known formats such as join tokens, and the values in text such as "password=abc".

import (
	"encoding/json"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/node/operator"
)

// redactor removes secrets from text.
type redactor struct{ words []string }

// Redacted replaces a secret in text.
const Redacted = operator.Redacted

// secretWord matches key material in a key file. Shorter strings are part of the file format.
var secretWord = lazyregexp.New(`[A-Za-z0-9+/_=-]{16,}`)

// publicWords matches the non-secret strings in key files: node IDs and PEM delimiters.
var publicWords = lazyregexp.New(`^(mi-[0-9a-f]{17}|-+(BEGIN|END)|[A-Z]+-----)`)

// loadSecrets reads the strings to redact from the key files. In a credential, only the key is secret.
func (r *redactor) loadSecrets(dataDir, credentials string) {
	var files []string
	for _, pattern := range []string{
		filepath.Join(dataDir, "keys", "*.key"), filepath.Join(dataDir, "gossip.keys"), filepath.Join(credentials, "*"),
	} {
		found, _ := filepath.Glob(pattern) // the patterns are valid
		files = append(files, found...)
	}

	for _, path := range files {
		b, err := readStart(path, maxSmallFile)
		if err != nil {
			continue // this user cannot read the file
		}

		var cred struct {
			Key   string `json:"key"`
			Fleet string `json:"fleet"`
		}
		if json.Unmarshal(b, &cred) == nil && cred.Fleet != "" {
			b = []byte(cred.Key)
		}

		for _, word := range secretWord.FindAllString(string(b), -1) {
			if !publicWords.MatchString(word) {
				r.words = append(r.words, word)
			}
		}
	}

	// Redact longer strings first, because one may contain another.
	slices.SortFunc(r.words, func(a, b string) int { return len(b) - len(a) })
}

// secretForms matches common secret formats, including secrets of other hosts.
var secretForms = []*regexp.Regexp{
	regexp.MustCompile(`(?s)-----BEGIN [A-Z ]*(PRIVATE|SECRET) KEY-----.*?(-----END [A-Z ]*KEY-----|$)`),
	regexp.MustCompile(`fleet1_[A-Za-z0-9_.=-]+`), // join tokens
	regexp.MustCompile(`AGE-SECRET-KEY-1[A-Z0-9]+`),
}

// These are the parts of NAME=VALUE or NAME: VALUE.
const (
	nameStart     = `(?:\b|_)`               // also inside a name such as AWS_SESSION_TOKEN
	nameEnd       = `(?:\\*["'])?\s*[=:]\s*` // logs escape the quote after a name
	assignedValue = `(?:"(?:\\.|[^"])*"|'[^'\n]*'|[^\s,;]+)`
)

// secretAssignments matches assignments to names that suggest a secret. The group is the text
// before the value.
var secretAssignments = []*regexp.Regexp{
	regexp.MustCompile(`(?i)(` + nameStart + `(?:password|passphrase|passwd|secret|token|seed)` + nameEnd + `)` + assignedValue),

	// This header can contain spaces, commas and quotes, so it takes the rest of the line.
	regexp.MustCompile(`(?i)(` + nameStart + `authorization` + nameEnd + `).+`),
}

func (r *redactor) redactText(s string) string {
	for _, word := range r.words {
		s = strings.ReplaceAll(s, word, Redacted)
	}

	for _, form := range secretForms {
		s = form.ReplaceAllString(s, Redacted)
	}
	for _, assignment := range secretAssignments {
		s = assignment.ReplaceAllString(s, "${1}"+Redacted)
	}
	return s
}
