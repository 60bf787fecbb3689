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
		switch {
		case token == "?":
			token = "[^/]"
		case token == "*":
			token = "[^/]*"
		case token[0] == '*':
			token = ".*"
		case token[0] == '[':
			token = translateClass(token)
		default:
			token = regexp.QuoteMeta(strings.TrimPrefix(token, `\`))
		}
		if token == "" {
			return nil, errors.New("it has an invalid [class], or ends with a backslash")
		}
		parts = append(parts, token)
	}
	return regexp.Compile(strings.Join(parts, "") + "$")
}

// translateClass lists the bytes of a class such as [!a-z], except the slash. It returns "" if
// the class is invalid or empty.
func translateClass(token string) string {
	if rest, negated := strings.CutPrefix(token, "[!"); negated {
		token = "[^" + rest
	}
	token = globEscape.ReplaceAllStringFunc(token, func(escape string) string {
		return fmt.Sprintf(`\x%02x`, []rune(escape)[1])
	})
	class, err := regexp.Compile(token)
	if err != nil {
		return ""
	}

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

func (all exclusions) match(path string, folder bool) bool {
	path = "/" + bytesToRunes(path)
	return slices.ContainsFunc(all, func(x exclusion) bool {
		if folder && x.withFolder {
			return x.path.MatchString(path + "/")
		}
		return (folder || !x.onlyFolders) && x.path.MatchString(path)
	})
}
