package apicall

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"fleet/node/fleet"
)

// Writer records whether the response has started.
type Writer struct {
	http.ResponseWriter
	began  atomic.Bool
	before func() // runs before the first byte
}

// Began reports whether the HTTP status has been sent.
func (w *Writer) Began() bool { return w.began.Load() }

func (w *Writer) begin() {
	if !w.began.Load() && w.before != nil {
		w.before()
	}
	w.began.Store(true)
}

// WriteHeader starts the response.
func (w *Writer) WriteHeader(status int) {
	w.begin()
	w.ResponseWriter.WriteHeader(status)
}

// Write starts or continues the response.
func (w *Writer) Write(b []byte) (int, error) {
	w.begin()
	return w.ResponseWriter.Write(b)
}

// Unwrap lets http.ResponseController find the connection.
func (w *Writer) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// WriteJSON responds with v.
func (c *Call) WriteJSON(v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("encode response: %w", err)
	}
	return c.WriteEncoded(b)
}

// WriteEncoded responds with JSON that is already encoded.
func (c *Call) WriteEncoded(response []byte) error {
	c.Writer.Header().Set("Content-Type", "application/json")
	if _, err := c.Writer.Write(response); err != nil {
		return fleet.Errorf(fleet.Unavailable, "write response: %w", err)
	}
	return nil
}

// outputWrite is the write timeout for each chunk of output.
const outputWrite = 30 * time.Second

// Copy sends a stream in chunks, and disconnects a client that reads too slowly.
func (c *Call) Copy(src io.Reader) error {
	out := deadlineWriter{c}
	buf := make([]byte, 64<<10)
	for {
		n, err := src.Read(buf)
		if n > 0 {
			if _, err := out.Write(buf[:n]); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read output: %w", err)
		}
	}
}

// StreamWriter returns a writer for a response of any length, which disconnects a stalled client.
func (c *Call) StreamWriter() io.Writer { return deadlineWriter{c} }

// deadlineWriter sets a new write deadline before each write.
type deadlineWriter struct{ call *Call }

// Write starts or continues the response.
func (w deadlineWriter) Write(b []byte) (int, error) {
	if err := w.call.Controller.SetWriteDeadline(time.Now().Add(outputWrite)); err != nil {
		return 0, fmt.Errorf("set write deadline: %w", err)
	}
	n, err := w.call.Writer.Write(b)
	if err != nil {
		return n, fleet.Errorf(fleet.Unavailable, "write output: %w", err)
	}
	return n, nil
}

// eventWrite is the write timeout for one event. Events are not queued: a slower client is
// disconnected and has to reconnect.
const eventWrite = 15 * time.Second

// WriteEvent writes and flushes one part of a stream.
func (c *Call) WriteEvent(b []byte) error {
	if err := c.Controller.SetWriteDeadline(time.Now().Add(eventWrite)); err != nil {
		return fmt.Errorf("set write deadline: %w", err)
	}
	if _, err := c.Writer.Write(b); err != nil {
		return fleet.Errorf(fleet.Unavailable, "write event: %w", err)
	}
	if err := c.Controller.Flush(); err != nil {
		return fleet.Errorf(fleet.Unavailable, "write event: %w", err)
	}
	return nil
}
