package datafile

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/goccy/go-yaml/scanner"
	"github.com/goccy/go-yaml/token"

	"fleet/node/lib/lazyregexp"
)

// The library's scanner returns all tokens of its input at once, at about 200 bytes each.
// A large file is therefore scanned in windows, each of which starts at a key or a list item.
//
// A line can look like such an entry and yet be part of a multi-line string or of brackets, and only
// the scanner can tell. So a possible end of a window is tested by replacing the text from that line
// on with a sentinel key, and scanning the result.
const (
	window    = 128 << 10 // large enough for any stored document
	maxWindow = 1 << 20

	// sentinel is a key that is put at the end of a window. If the scanner reads it as a
	// key, the window does not end inside a value.
	sentinel = "fleet0end0of0window"
)

// The forms of a key. A plain key does not start with one of YAML's indicators, such as # or [.
const (
	doubleQuotedKey = `"[^"\\\t\n]*"`
	singleQuotedKey = `'[^'\t\n]*'`
	plainKeyStart   = `[^\s"'#&*!|>%@?:,<\[\]{}-]`
	plainKey        = plainKeyStart + `[^#\t\n]*?`

	anyKey = `(?:` + doubleQuotedKey + `|` + singleQuotedKey + `|` + plainKey + `)`
)

// entryStart matches an indented list item ("- "), or a key and its colon ("name: ").
var entryStart = lazyregexp.New(`^ *(?:-[ \n]|` + anyKey + `:[ \n])`)

// scan passes the tokens of text to emit, without comments.
func scan(text []byte, emit func(*token.Token) error) error {
	if err := checkScanCost(text); err != nil {
		return err
	}

	line := 0 // lines before the window; the scanner counts from the window's start
	for len(text) > 0 {
		tokens, size, err := scanWindow(text)
		if err != nil {
			if e, ok := errors.AsType[*Error](err); ok {
				e.Line += int32(line)
			}
			return err
		}

		for _, t := range tokens {
			if t.Type == token.CommentType {
				continue
			}
			t.Position.Line += line
			if err := emit(t); err != nil {
				return err
			}
		}
		line += bytes.Count(text[:size], []byte("\n"))
		text = text[size:]
	}
	return nil
}

// scanWindow returns the tokens of the first size bytes of text. It doubles the window until that
// can end between two entries. If it never can, the last attempt's error is returned.
func scanWindow(text []byte) (tokens token.Tokens, size int, err error) {
	for limit := window; limit <= maxWindow; limit *= 2 {
		if len(text) <= limit {
			tokens, err = tokenize(string(text))
			return tokens, len(text), err
		}

		tokens, size, err = scanWholeEntries(text, limit)
		if err != nil && !isUnclosedQuote(err) { // a larger window may include the closing quote
			return nil, 0, err
		}
		if size > 0 {
			return tokens, size, nil
		}
	}

	if err != nil {
		return nil, 0, err
	}
	return nil, 0, Position{1, 1}.errOverLimit("YAML: one entry is longer than %d MiB", maxWindow>>20)
}

// scanWholeEntries returns the tokens of the first size bytes of text, where size is at most limit
// and lies between two entries. If it finds no such place, size is 0, and err is the error of
// the last scan, if any.
//
// It tries twice. In this example, the first cut is before "b:", which turns out to be inside a
// string. The second is before "script:", the entry that contains that string.
//
//	name: x
//	script: |
//	  a: 1
//	  b: 2
func scanWholeEntries(text []byte, limit int) (tokens token.Tokens, size int, err error) {
	for range 2 {
		cut := lastEntry(text, limit)
		if cut == 0 {
			break
		}

		// An unclosed quote may only mean that the cut is inside a string. The tokens before
		// the error then show where that string's entry starts.
		tokens, err = tokenize(cutWithSentinel(text, cut))
		if err != nil && !isUnclosedQuote(err) {
			return nil, 0, err
		}

		separator := lastSeparator(tokens)
		if separator < 0 {
			break // no entry starts in this window
		}
		key := separator - 1
		endsWithSentinel := key >= 0 && separator == len(tokens)-1 && tokens[key].Value == sentinel
		if err == nil && endsWithSentinel {
			return tokens[:key], cut, nil
		}

		// The last separator belongs to the entry whose value was split.
		entryOffset := lineOffset(text, tokens[separator].Position.Line)
		limit = min(entryOffset, cut-1)
	}
	return nil, 0, err
}

// isUnclosedQuote recognizes the scanner's message for text that ends inside a quoted string.
func isUnclosedQuote(err error) bool {
	return strings.Contains(err.Error(), "could not find end character")
}

// cutWithSentinel replaces the text from the line at offset onward with the sentinel key, which is
// indented like that line.
func cutWithSentinel(text []byte, offset int) string {
	rest := text[offset:]
	indent := len(rest) - len(bytes.TrimLeft(rest, " "))
	return string(text[:offset+indent]) + sentinel + ":\n"
}

// lastEntry returns the start of the last line at or before end that looks like an entry, or 0.
func lastEntry(text []byte, end int) int {
	stop := min(len(text), end+window) // the line that contains end can continue past it
	for end > 0 {
		start := bytes.LastIndexByte(text[:end], '\n') + 1
		if entryStart.Match(text[start:stop]) {
			return start
		}
		end = start - 1
		stop = start
	}
	return 0
}

// lastSeparator returns the index of the last ":" or "-" outside brackets, or -1.
func lastSeparator(tokens token.Tokens) int {
	last := -1
	open := 0
	for i, t := range tokens {
		switch t.Type {
		case token.SequenceStartType, token.MappingStartType:
			open++
		case token.SequenceEndType, token.MappingEndType:
			open--
		case token.MappingValueType, token.SequenceEntryType:
			if open <= 0 {
				last = i
			}
		}
	}
	return last
}

// lineOffset returns where a line starts. Lines count from 1.
func lineOffset(text []byte, line int) (offset int) {
	for range line - 1 {
		offset += bytes.IndexByte(text[offset:], '\n') + 1
	}
	return offset
}

// tokenize returns the tokens up to the first error. The input is untrusted, so a panic in the
// scanner becomes a syntax error.
func tokenize(text string) (all token.Tokens, err error) {
	defer func() {
		if recover() != nil {
			all, err = nil, Position{1, 1}.Errorf("YAML: invalid syntax")
		}
	}()

	var s scanner.Scanner
	s.Init(text)
	for {
		tokens, err := s.Scan()
		all = append(all, tokens...)
		var invalid *scanner.InvalidTokenError
		switch {
		case errors.Is(err, io.EOF):
			return all, nil
		case errors.As(err, &invalid) && strings.Contains(invalid.Token.Error, "'\t'"):
			return all, positionOf(invalid.Token).Errorf("YAML: found a tab: remove it or indent with spaces")
		case errors.As(err, &invalid):
			return all, positionOf(invalid.Token).Errorf("YAML: %.200s", invalid.Token.Error)
		case err != nil:
			return all, Position{1, 1}.Errorf("YAML: invalid syntax")
		}
	}
}

func positionOf(t *token.Token) Position {
	return Position{int32(t.Position.Line), int32(t.Position.Column)}
}

// Budgets for the places where the scanner takes quadratic time. Both admit every
// document that release 0.2.0 accepted.
const (
	maxCopied  = 32 << 20 // the scanner copies a text block once per trailing blank line
	freeBlanks = 16       // consecutive blank lines that are not counted
	maxReread  = 1 << 31  // the scanner reads ahead at each quoted tab and each <
)

// checkScanCost rejects text that would keep the scanner busy for more than a few seconds.
// It estimates the scanner's work in one pass:
//
//   - Each blank line of a long series can copy a text block, which is at most a window.
//   - A tab can make the scanner read the rest of its line, and a < the rest of its series. So each
//     character is counted once for each tab or < that reads over it.
func checkScanCost(text []byte) error {
	var (
		copied, reread int64 // estimated work; see maxCopied and maxReread
		tabs           int64 // on this line
		angles         int64 // consecutive < characters
		blanks         int64 // consecutive blank lines
	)
	at := Position{1, 1}
	blank := true // this line, so far

	for _, c := range text {
		if c == '<' {
			angles++
		} else {
			angles = 0
		}

		switch c {
		case '\n', '\r':
			if blank {
				blanks++
			} else {
				blanks = 0
			}
			if blanks > freeBlanks {
				copied += int64(min(len(text), maxWindow))
			}
			if copied > maxCopied {
				return at.errOverLimit("YAML: too many consecutive blank lines")
			}
			at.Line++
			tabs = 0
			blank = true
		case '\t':
			// Each earlier tab of the line reads ahead over this character.
			reread += tabs
			tabs++
		default:
			blank = blank && c == ' '
			if utf8.RuneStart(c) {
				reread += max(tabs, angles-1)
			}
		}
		if reread > maxReread {
			return at.errOverLimit("YAML: too many tabs or < characters on long lines")
		}
	}
	return nil
}
