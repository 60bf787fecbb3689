package datafile

// YAML is read in three stages: the library's scanner produces tokens, this file condenses them into
// symbols, and yaml.go parses those. A symbol joins the tokens that belong together. For example,
// "port: &p 80" has the five tokens port, :, &, p and 80, and three symbols: a key, an anchor and an integer.
//
// This stage also corrects mistakes of the scanner. Options.Frozen disables the corrections for stored
// content, from which hosts of every release must read the same values.

import (
	"cmp"
	"strings"

	"github.com/goccy/go-yaml/token"

	"fleet/node/lib/lazyregexp"
)

// symbol is a scalar, an alias, an anchor or a punctuation mark of YAML.
type symbol struct {
	Position
	text  string
	kind  Kind // unset for punctuation
	mark  byte // one of []{},- or a document marker; otherwise 0
	flags uint8
}

// Values of symbol.mark that are not the character itself.
const (
	documentStart = 'S' // ---
	documentEnd   = 'E' // ...
	endOfInput    = '$'
)

// Flags of a symbol.
const (
	isKey     = 1 << iota // a colon follows
	isBlock               // a scalar that | or > introduces
	multiline             // a scalar that spans lines
	detached              // a key whose colon is on a later line
)

func (s *symbol) is(flag uint8) bool { return s.flags&flag != 0 }

// scalar reports whether s is a complete value.
func (s *symbol) scalar() bool {
	return s.mark == 0 && !s.is(isKey) && s.kind != anchor && s.kind != mergeKey
}

var (
	marks = map[token.Type]byte{
		token.SequenceStartType:  '[',
		token.SequenceEndType:    ']',
		token.MappingStartType:   '{',
		token.MappingEndType:     '}',
		token.CollectEntryType:   ',',
		token.SequenceEntryType:  '-',
		token.DocumentHeaderType: documentStart,
		token.DocumentEndType:    documentEnd,
	}
	kinds = map[token.Type]Kind{
		token.NullType:          Null,
		token.BoolType:          Bool,
		token.FloatType:         Number,
		token.InfinityType:      Number,
		token.NanType:           Number,
		token.IntegerType:       Integer,
		token.BinaryIntegerType: Integer,
		token.OctetIntegerType:  Integer,
		token.HexIntegerType:    Integer,
		token.StringType:        String,
		token.SingleQuoteType:   String,
		token.DoubleQuoteType:   String,
		token.LiteralType:       String,
		token.FoldedType:        String,
		token.MergeKeyType:      mergeKey,
		token.AnchorType:        anchor,
		token.AliasType:         alias,
	}

	// failedEntry matches a map entry or list item that was scanned as plain text because it has a
	// no-break space instead of a space.
	failedEntry = lazyregexp.New(`^(?:[^\s"'#]+:|-|)\x{A0}`)
)

// symbolizer turns the scanner's tokens into symbols.
type symbolizer struct {
	Options
	symbols  []symbol
	previous *token.Token
	pending  bool // the last symbol is a &, *, | or >, which takes its text from the next token
}

// add takes the next token. It starts a new symbol, or completes the last one.
func (z *symbolizer) add(t *token.Token) error {
	if z.Frozen && z.afterEmptyDocument() {
		return nil // the library ignores everything after an empty document
	}
	at := positionOf(t)
	previous := z.previous
	z.previous = t

	kind, known := kinds[t.Type]
	isScalar := known && kind <= String // the scalar kinds come first
	switch {
	case z.pending:
		return z.complete(t, previous)
	case isTagToken(previous) && !isScalar:
		return at.Errorf("YAML: !!str is not followed by text")
	case t.Type == token.MappingValueType:
		return z.markMapKey(at, previous)
	case t.Type == token.TagType && t.Value == "!!str" && !z.Frozen:
		return nil // the next token sees the tag as its previous one
	case t.Type == token.TagType:
		return at.Errorf("tags such as %.20q are not accepted: write the value itself", t.Value)
	case !known && marks[t.Type] == 0:
		return at.Errorf("YAML: %.20q is not accepted here", t.Value)
	case len(z.symbols) > 2*z.MaxValues+window: // a rough bound on memory; the parser counts the values exactly
		return at.errOverLimit("more than %d values", z.MaxValues)
	}
	return z.startSymbol(t, previous)
}

// isTagToken reports whether t, which may be nil, is a tag. add accepts only the tag !!str.
func isTagToken(t *token.Token) bool { return t != nil && t.Type == token.TagType }

// startSymbol appends the symbol that begins with t. previous is the token before t, or nil.
func (z *symbolizer) startSymbol(t, previous *token.Token) error {
	kind, known := kinds[t.Type]
	s := symbol{Position: positionOf(t), text: t.Value, kind: kind, mark: marks[t.Type]}
	if isTagToken(previous) {
		s.kind = String
	}
	if t.Type == token.LiteralType || t.Type == token.FoldedType {
		s.text = ""
		s.flags = isBlock
	}
	z.pending = s.is(isBlock) || kind == anchor || kind == alias

	// Correct the scanner's mistakes, except in stored content.
	plain := known && !z.pending && t.Indicator == token.NotIndicator
	if !z.Frozen && plain {
		if err := s.correctPlain(t, previous); err != nil {
			return err
		}
	}
	if !z.Frozen && t.Type == token.SingleQuoteType {
		s.text = unquoteSingle(t)
	}
	z.symbols = append(z.symbols, s)
	return nil
}

// correctPlain restores the tabs that the scanner drops from the unquoted scalar t. It fails if the
// scalar was meant to be an entry, but has a no-break space.
func (s *symbol) correctPlain(t, previous *token.Token) error {
	written := strings.Trim(t.Origin, " \t\r\n") // Origin is the source text, with the space around it
	if written != s.text && strings.ReplaceAll(written, "\t", "") == s.text {
		s.text = written
		s.kind = String
	}

	startsEntry := previous == nil || previous.Type == token.SequenceEntryType || previous.Position.Line < t.Position.Line
	if startsEntry && strings.Contains(s.text, noBreakSpace) && failedEntry.MatchString(s.text) {
		return s.Errorf(spaceAdvice, s.Line)
	}
	return nil
}

// afterEmptyDocument reports whether the last two symbols both start a document.
func (z *symbolizer) afterEmptyDocument() bool {
	n := len(z.symbols)
	return n >= 2 && z.symbols[n-1].mark == documentStart && z.symbols[n-2].mark == documentStart
}

// complete takes the pending symbol's text from t. indicator is the &, *, | or > before t.
func (z *symbolizer) complete(t, indicator *token.Token) error {
	last := &z.symbols[len(z.symbols)-1]
	kind, known := kinds[t.Type]
	anotherIndicator := kind == anchor || kind == alias || t.Indicator == token.BlockScalarIndicator
	blockWithoutText := last.is(isBlock) && kind != String
	if !known || anotherIndicator || blockWithoutText {
		return last.Errorf("YAML: %s is not followed by a name or text", indicator.Value)
	}

	last.text = t.Value
	z.pending = false
	return nil
}

var lineBreaks = lazyregexp.New(`[ \t]*\n[ \t\n]*`)

// unquoteSingle returns the value of a single-quoted scalar. The scanner drops the spaces
// after an escaped quote at the start of a line, so folded text is read again here.
func unquoteSingle(t *token.Token) string {
	written := strings.Trim(t.Origin, " \t\n")
	if len(written) < 2 || written[0] != '\'' || !strings.Contains(written, "\n") {
		return t.Value
	}

	folded := lineBreaks.ReplaceAllStringFunc(written[1:len(written)-1], func(breaks string) string {
		// One line break folds into a space. Of several, the first is dropped.
		return cmp.Or(strings.Repeat("\n", strings.Count(breaks, "\n")-1), " ")
	})
	return strings.ReplaceAll(folded, "''", "'")
}

// markMapKey handles a colon by marking the preceding symbol as a map key. The key argument is that
// symbol's token.
func (z *symbolizer) markMapKey(at Position, key *token.Token) error {
	if len(z.symbols) == 0 {
		return at.Errorf("YAML: a key is missing before the colon")
	}
	s := &z.symbols[len(z.symbols)-1]
	if s.mark != 0 || s.is(isKey|isBlock) || s.kind == anchor || s.kind == alias {
		return at.Errorf("YAML: a key must be text; put a value that contains a colon in quotes")
	}

	s.flags |= isKey

	// Record how the key spans lines. Only the parser knows which forms are allowed at this place.
	written := strings.TrimLeft(key.Origin, " \r\n")
	if s.kind == String && strings.ContainsAny(written, "\r\n") {
		s.flags |= multiline
	}

	written = strings.TrimRight(written, " \r\n")
	lastLine := int(s.Line) + strings.Count(written, "\n") + strings.Count(written, "\r")
	if key.Type == token.StringType && lastLine != int(at.Line) {
		s.flags |= detached
	}
	return nil
}
