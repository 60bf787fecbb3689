package rpc

import (
	"bytes"
	"compress/flate"
	"errors"
	"sync"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/lib/wire"
)

// maxUnpackedView is the limit of a heartbeat's response.
const maxUnpackedView = 4 << 20

var compressors = sync.Pool{New: func() any {
	w, _ := flate.NewWriter(nil, flate.BestSpeed) // the level is valid
	return w
}}

// PackView encodes rows for HeartbeatResponse.PackedView: msgpack, compressed with DEFLATE.
func PackView(rows []ViewRow) []byte {
	var packed bytes.Buffer
	w := compressors.Get().(*flate.Writer)
	defer compressors.Put(w)
	w.Reset(&packed)
	_, err := w.Write(wire.MustMarshal(rows))
	if err = errors.Join(err, w.Close()); err != nil {
		panic(err) // writing to a buffer cannot fail
	}
	return packed.Bytes()
}

// Unpack moves the rows of PackedView, if any, to View.
func (r *HeartbeatResponse) Unpack() error {
	if len(r.PackedView) == 0 {
		return nil
	}
	plain, err := bounded.Read(flate.NewReader(bytes.NewReader(r.PackedView)), maxUnpackedView)
	r.View, r.PackedView = nil, nil
	if err == nil {
		err = wire.Unmarshal(plain, &r.View)
	}
	if err != nil {
		return fleet.Errorf(fleet.Invalid, "cannot read the compressed host list: %w", err)
	}
	return r.Validate()
}
