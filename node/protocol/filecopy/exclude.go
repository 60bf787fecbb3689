package filecopy

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"fleet/node/lib/lazyregexp"
)

// exclusions are rsync's exclude patterns. The client and the hosts must read them alike, or a
// host would delete what the client left out.
//
// Each pattern is translated to a regular expression, roughly as follows:
//
//	*.log       /[^/]*\.log$    a name in any folder
//	/cache      ^/cache$        only at the top of the copy
//	src/**.o    /src/.*\.o$     two stars also match slashes
//	tmp/        /tmp$           with onlyFolders set
type exclusions []exclusion

type exclusion struct {
	path        *regexp.Regexp // matches a manifest's path with a leading slash
	onlyFolders bool
	withFolder  bool // NAME/*** also matches the folder NAME
}

var (
	// globToken matches a run of stars, an escaped character, a class, or any other character. A
	// class may be negated, may start with a literal ], and may contain [:name:] and escapes.
	globToken  = lazyregexp.New(`(?s)\*+|\\.|\[[!^]?]?(?:\[:\w+:]|\\.|[^]\\])*]|.`)
	globEscape = lazyregexp.New(`(?s)\\.`)
)

// CheckExclude checks the syntax of exclude patterns.
func CheckExclude(patterns []string) error {
	_, err := parseExclusions(patterns)
	return err
}

func parseExclusions(patterns []string) (all exclusions, _ error) {
	for _, pattern := range patterns {
		glob, onlyFolders := strings.CutSuffix(pattern, "/")
		path, err := compileGlob(glob)
		if err != nil {
			return nil, fmt.Errorf("invalid file pattern %.100q: %w", pattern, err)
		}
		all = append(all, exclusion{path: path, onlyFolders: onlyFolders, withFolder: strings.HasSuffix(glob, "***")})
	}
	return all, nil
}

// compileGlob translates a pattern to a regular expression for exclusion.path. It rejects what
// never matches in rsync, because that would protect nothing from deletion.
func compileGlob(glob string) (*regexp.Regexp, error) {
	glob, anchored := strings.CutPrefix(glob, "/")
	start := "/" // by default, a match starts at any component of the path
	switch {
	case !fs.ValidPath(glob) || glob == "." || strings.ContainsAny(glob, "\r\n"):
		return nil, errors.New("expected a name or path in UTF-8, without ./ or ../; /NAME matches only at the top of the copy")
	case anchored:
		start = "^/"
	case glob == "!" || strings.HasPrefix(glob, "+ ") || strings.HasPrefix(glob, "- "):
		return nil, errors.New("rsync's filter rules are not supported")
	case strings.HasPrefix(glob, "**"):
		start = "" // the stars can match the leading slash too
	}

	if !strings.ContainsAny(glob, "*?[") { // a backslash escapes only in a pattern with wildcards
		glob = strings.ReplaceAll(glob, `\`, `\\`)
	}

	parts := []string{"(?s)", start} // with (?s), a dot also matches a newline in a name
	for _, token := range globToken.FindAllString(bytesToRunes(glob), -1) {
		expression := translateToken(token)
		if expression == "" {
			return nil, errors.New("it has an invalid [class], or ends with a backslash")
		}
		parts = append(parts, expression)
	}
	return regexp.Compile(strings.Join(parts, "") + "$")
}

// translateToken returns the regular expression for one globToken, or "" if it is invalid.
func translateToken(token string) string {
	switch {
	case token == "?":
		return "[^/]"
	case token == "*":
		return "[^/]*"
	case token[0] == '*': // two or more stars
		return ".*"
	case token[0] == '[':
		return translateClass(token)
	}
	return regexp.QuoteMeta(strings.TrimPrefix(token, `\`))
}

// translateClass lists the bytes of a class such as [!a-z], except the slash. It returns "" if
// the class is invalid or empty.
func translateClass(token string) string {
	if rest, negated := strings.CutPrefix(token, "[!"); negated {
		token = "[^" + rest
	}

	// In a glob, \d is the letter d. Write it in hex, so that regexp does not read it as "any digit".
	token = globEscape.ReplaceAllStringFunc(token, func(escape string) string {
		return fmt.Sprintf(`\x%02x`, []rune(escape)[1])
	})
	class, err := regexp.Compile(token)
	if err != nil {
		return ""
	}

	// A class never matches a slash, but regexp cannot subtract from a class. So test every byte.
	var members []byte
	for r := range rune(256) {
		if r != '/' && class.MatchString(string(r)) {
			members = fmt.Appendf(members, `\x%02x`, r)
		}
	}
	if members == nil {
		return ""
	}
	return "[" + string(members) + "]"
}

// bytesToRunes turns each byte into a character, because file names need not be UTF-8.
func bytesToRunes(s string) string {
	runes := make([]rune, len(s))
	for i := range runes {
		runes[i] = rune(s[i])
	}
	return string(runes)
}

// match reports whether a path of the manifest is excluded.
func (all exclusions) match(path string, folder bool) bool {
	path = "/" + bytesToRunes(path)
	return slices.ContainsFunc(all, func(x exclusion) bool {
		if folder && x.withFolder {
			return x.path.MatchString(path + "/") // the *** of NAME/*** matches the empty rest
		}
		return (folder || !x.onlyFolders) && x.path.MatchString(path)
	})
}
