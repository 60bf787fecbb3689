package definitions

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/folder"
)

// A File is the text that a definition was read from. It is zero for one that flags define.
type File struct {
	Path    string
	Content []byte
}

// At returns the prefix "PATH:LINE: " for a message about a setting. It guesses the line by searching
// the text for one or more words, ignoring case. Each search starts on the line of the previous word,
// and the line of the last word is the result. For example, At("role", "web") finds line 3 of:
//
//	Labels:
//	  - Key: role
//	    Values: [web]
//
// The prefix is "PATH: " if a word is not found, and empty if there is no file.
func (f File) At(words ...string) string {
	if f.Path == "" {
		return ""
	}

	for i, line := range strings.Split(string(f.Content), "\n") {
		// Comments and descriptions are free text, which can contain the words by chance.
		line, _, _ = strings.Cut(strings.ToLower(line), "#")
		if strings.HasPrefix(strings.TrimLeft(line, ` "`), "description") {
			continue
		}

		// One line can have several of the remaining words.
		for containsWord(line, strings.ToLower(words[0])) {
			words = words[1:]
			if len(words) == 0 {
				return fmt.Sprintf("%s:%d: ", f.Path, i+1)
			}
		}
	}
	return f.Path + ": "
}

func containsWord(line, word string) bool {
	found, _ := regexp.MatchString(`\b`+regexp.QuoteMeta(word)+`\b`, line) // a word that is not UTF-8 matches nothing
	return found
}

// DocumentMistakes returns the notes of CheckDocument that are more than advice.
func DocumentMistakes(path string, content []byte) []fleet.Warning {
	if folder.DocumentType(content) != folder.Document {
		return nil
	}

	_, problems := document.Read(content)
	problems = slices.DeleteFunc(problems, func(p document.Problem) bool { return p.Advice })
	texts, _ := Report(path, problems) // CheckDocument reports errors
	return operator.Map(texts, func(text string) fleet.Warning { return fleet.Warning{Message: text} })
}
