package filecopy

// This file is the sending side of a copy. The receiver requests the manifest, which lists the files
// and the checksums of their chunks, and then the chunks that it lacks. The sender answers with one
// record for the manifest, or one for each chunk.
//
// The sender is the operator's client, a host whose files the client fetches (a collection), or a
// host that passes on a copy that it is still receiving. That last one may be asked for a chunk that
// has not arrived yet. It then waits, and sends recordWait to keep the receiver from timing out.

import (
	"bufio"
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"time"

	"fleet/node/lib/wire"
)

// content is the files of a manifest: the originals, or those that a host is receiving.
// A chunk is verified before it is sent, so a sender never discloses other data.
type content interface {
	has(chunk int) bool
	open(entry int) (*os.File, error)
	read(entry int, f *os.File, c chunk, buffer []byte) error
}

// offer holds the manifest and content that a sender can serve so far.
type offer struct {
	uplink  *Uplink
	omitted *omissions // set for a collection; if nil, an unreadable file ends the response

	mu      sync.Mutex // guards what follows
	m       *Manifest
	content content
	err     error         // nothing more will arrive
	changed chan struct{} // closed by update; nil if nobody waits
}

// update changes the offer, and wakes those who wait for it.
func (o *offer) update(change func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	change()
	if o.changed != nil {
		close(o.changed)
		o.changed = nil
	}
}

func (o *offer) manifestSize() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.m == nil {
		return 0
	}
	return len(o.m.encoded)
}

// poll calls ready with o.mu held. If that returns false, changed is closed at the next update. Both
// happen under one lock, so that the caller cannot miss an update in between.
func (o *offer) poll(ready func() bool) (isReady bool, changed <-chan struct{}, _ error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	isReady = ready()
	if !isReady && o.changed == nil {
		o.changed = make(chan struct{})
	}
	return isReady, o.changed, o.err
}

// await blocks until ready returns true, and sends keepalives meanwhile. ready is called with
// o.mu held.
func (o *offer) await(ctx context.Context, w *bufio.Writer, ready func() bool) error {
	lastKeepalive := time.Now()
	for {
		isReady, changed, err := o.poll(ready)
		if err != nil {
			return err
		}
		if isReady {
			return nil
		}

		if time.Since(lastKeepalive) >= waitEvery {
			lastKeepalive = time.Now()
			_ = writeRecord(w, recordWait, nil) // Flush reports an error
		}
		if err := w.Flush(); err != nil {
			return err
		}

		select {
		case <-changed:
		case <-time.After(waitEvery):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// answer serves one request, and tells the receiver why it failed.
func (o *offer) answer(ctx context.Context, conn net.Conn, req *request) error {
	w := bufio.NewWriterSize(pacedWriter{o.uplink, ctx, conn}, 32<<10)
	err := o.send(ctx, w, req)
	if errors.Is(err, errMismatch) {
		_ = writeRecord(w, recordAltered, nil) // err matters more
	} else if err != nil && ctx.Err() == nil {
		_ = writeError(w, recordError, err)
	}

	if flushErr := w.Flush(); err == nil {
		return flushErr
	}
	return err
}

// send writes the manifest or the chunks that req asks for.
func (o *offer) send(ctx context.Context, w *bufio.Writer, req *request) error {
	if err := o.await(ctx, w, func() bool { return o.m != nil }); err != nil {
		return err
	}
	if req.Manifest {
		return writeRecord(w, recordData, o.m.encoded)
	}
	bitmapSize := (o.m.chunks + 7) / 8 // one bit for each chunk, rounded up to bytes
	if len(req.Chunks) != bitmapSize {
		return errors.New("invalid request for chunks")
	}

	buffer := make([]byte, o.m.ChunkSize)
	for i := range o.m.entries {
		err := o.sendFile(ctx, w, i, req.Chunks, buffer)
		if o.omitted != nil && errors.As(err, new(readError)) {
			// A collection reports an unreadable file, and continues with the next.
			o.omitted.add(err.Error())
			err = writeError(w, recordOmitted, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// sendFile sends the chunks of entry i that are in wanted, a bitmap as in request.Chunks.
func (o *offer) sendFile(ctx context.Context, w *bufio.Writer, i int, wanted, buffer []byte) error {
	// Open the file only once a chunk is available. Before that, it may not exist on this host.
	var f *os.File
	defer func() { _ = f.Close() }() // read-only, or nil

	for c := range o.m.chunksOf(&o.m.entries[i]) {
		isWanted := wanted[c.number/8]&(1<<(c.number%8)) != 0
		if !isWanted {
			continue
		}
		err := o.await(ctx, w, func() bool { return o.content != nil && o.content.has(c.number) })
		if err != nil {
			return err
		}

		if f == nil {
			f, err = o.content.open(i)
			if err != nil {
				return readError{pathError(nil, o.m.entries[i].Path, err)}
			}
		}
		if err := o.content.read(i, f, c, buffer); err != nil {
			return readError{pathError(nil, o.m.entries[i].Path, err)}
		}

		if err := writeRecord(w, recordData, buffer[:c.size]); err != nil {
			return err
		}
	}
	return nil
}

// serve answers requests until the receiver is done or disconnects, and closes conn. Progress
// reports arrive during an answer too.
func (o *offer) serve(ctx context.Context, conn net.Conn, present func(bytes int64)) error {
	// On return, cancel runs first and closes conn. That unblocks the reader, so that Wait can return.
	ctx, cancel := context.WithCancel(ctx)
	var reading sync.WaitGroup
	defer reading.Wait()
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })

	requests := make(chan *request, 1)
	reading.Go(func() {
		readRequests(ctx, conn, requests, present)
		cancel() // the receiver is gone, so interrupt the current answer
		close(requests)
	})

	for req := range requests {
		if req.Done {
			return nil
		}
		err := o.answer(ctx, conn, req)
		if errors.Is(err, context.Canceled) {
			break
		}
		if err != nil {
			return err
		}
	}
	return errDisconnected
}

// readRequests reads from conn until that fails. It passes progress reports to present, and
// everything else to requests.
func readRequests(ctx context.Context, conn net.Conn, requests chan<- *request, present func(bytes int64)) {
	for {
		req := &request{}
		if wire.ReadMessage(conn, maxRequest, req) != nil {
			return
		}

		isProgress := !req.Manifest && !req.Done && req.Chunks == nil
		if isProgress {
			present(req.Present)
			continue
		}
		select {
		case requests <- req:
		case <-ctx.Done():
		}
	}
}

// Serve sends a host what it asks for until it disconnects, and closes conn. present is told how
// many bytes the host has. An error means that the source can no longer be read.
func (s *Source) Serve(ctx context.Context, conn net.Conn, uplink *Uplink, present func(bytes int64)) error {
	o := &offer{uplink: uplink, m: s.Manifest, content: s}
	err := o.serve(ctx, conn, present)
	if _, unreadable := errors.AsType[readError](err); !unreadable {
		return nil
	}
	return err
}

// readError is a failure to read the sender's own files.
type readError struct{ error }

func (e readError) Unwrap() error { return e.error }
