package datafile

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"strconv"
	"strings"
)

type jsonParser struct {
	budget
	dec    *json.Decoder
	text   []byte
	offset int      // byte offset of the last token
	at     Position // position of the last token
}

func parseJSON(text []byte, o Options) (*Node, error) {
	return newJSONParser(text, o.MaxValues).parseRoot()
}

func newJSONParser(text []byte, maxValues int) *jsonParser {
	p := &jsonParser{
		budget: budget{max: maxValues},
		dec:    json.NewDecoder(bytes.NewReader(text)),
		text:   text,
		at:     Position{1, 1},
	}
	p.dec.UseNumber()
	return p
}

func (p *jsonParser) parseRoot() (*Node, error) {
	root, err := p.parseValue(0)
	if err != nil {
		return nil, err
	}
	at := p.position()
	if _, err := p.dec.Token(); !errors.Is(err, io.EOF) {
		return nil, at.Errorf("JSON: unexpected text after the end of the document")
	}
	return root, nil
}

// position returns where the next token starts.
func (p *jsonParser) position() Position {
	end := max(p.offset, int(p.dec.InputOffset()))
	for end < len(p.text) && strings.IndexByte(" \t\r\n,:", p.text[end]) >= 0 {
		end++
	}
	p.at = p.at.advance(p.text[p.offset:end])
	p.offset = end
	return p.at
}

func (p *jsonParser) readToken() (json.Token, Position, error) {
	at := p.position()
	t, err := p.dec.Token()
	switch {
	case err != nil && isCutOff(p.text):
		err = at.Errorf("JSON: unexpected end of input")
	case err != nil:
		err = at.Errorf("JSON: %v", err)
	}
	return t, at, err
}

// isCutOff reports whether JSON text is valid as far as it goes, but ends too early. The error of
// Token does not tell: after a call of More, it is an ordinary syntax error.
func isCutOff(text []byte) bool {
	err := json.NewDecoder(bytes.NewReader(text)).Decode(new(json.RawMessage))
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

func (p *jsonParser) parseValue(depth int) (*Node, error) {
	t, at, err := p.readToken()
	if err == nil {
		err = p.take(at, depth)
	}
	if err != nil {
		return nil, err
	}

	n := &Node{Position: at}
	switch t := t.(type) {
	case string:
		n.Kind, n.Text = String, t
	case json.Number:
		n.Kind, n.Text = Number, t.String()
	case bool:
		n.Kind, n.Text = Bool, strconv.FormatBool(t)
	case json.Delim:
		n.Kind = Map
		if t == '[' {
			n.Kind = List
		}
		for p.dec.More() {
			if err := p.parseEntry(n, depth+1); err != nil {
				return nil, err
			}
		}
		_, _, err = p.readToken() // the closing bracket
	}
	return n, err
}

// parseEntry adds the next item or pair to n.
func (p *jsonParser) parseEntry(n *Node, depth int) error {
	if n.Kind == List {
		item, err := p.parseValue(depth)
		n.Items = append(n.Items, item)
		return err
	}

	t, at, err := p.readToken()
	if err != nil {
		return err
	}
	key, ok := t.(string)
	if !ok {
		return at.Errorf("JSON: a key must be a string")
	}
	value, err := p.parseValue(depth)
	n.Pairs = append(n.Pairs, Pair{at, key, String, value})
	return err
}
