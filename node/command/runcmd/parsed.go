package runcmd

import (
	"sync"

	"fleet/node/document"
	"fleet/node/fleet"
)

// maxParsed is the number of parsed documents to cache. Each has at most 64 KiB of text.
const maxParsed = 8

// parsed caches recently parsed documents. Each document is needed on delivery and again when
// it runs, and most commands use the same few. The zero value is ready for use.
type parsed struct {
	mu   sync.Mutex // guards the fields below
	docs map[fleet.Digest]*document.Document
	age  []fleet.Digest // keys of docs, oldest first
}

func (p *parsed) parse(content []byte) (*document.Document, error) {
	digest := fleet.Sum(content)
	p.mu.Lock()
	doc := p.docs[digest]
	p.mu.Unlock()
	if doc != nil {
		return doc, nil
	}

	doc, err := document.Parse(content)
	if err != nil {
		return nil, err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.docs == nil {
		p.docs = map[fleet.Digest]*document.Document{}
	}
	if _, there := p.docs[digest]; there {
		return doc, nil // parsed concurrently by another caller
	}

	if len(p.age) == maxParsed {
		delete(p.docs, p.age[0])
		p.age = p.age[1:]
	}
	p.docs[digest] = doc
	p.age = append(p.age, digest)
	return doc, nil
}
