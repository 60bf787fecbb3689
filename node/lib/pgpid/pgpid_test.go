package pgpid

import (
	"bytes"
	_ "embed"
	"slices"
	"testing"
)

// gpg made the files in testdata, and lists these IDs for them.
const (
	oldKey    = "EA6E7EA2F38B7EB8"
	newKey    = "789D495F614F30B3"
	newSubkey = "9705F6697DE806D2"
)

var (
	//go:embed testdata/keys.asc
	keys []byte
	//go:embed testdata/InRelease
	inRelease []byte
)

func TestIDs(t *testing.T) {
	allKeys := []string{oldKey, newKey, newSubkey}
	first := readPackets(keys)[0].body // an RSA key needs a length of two bytes
	newFormat := slices.Concat([]byte{packetBit | newFormatBit | keyPacket, 192, byte(len(first) - 192)}, first)

	for name, c := range map[string]struct{ got, want []string }{
		"armored":    {Keys(keys), allKeys},
		"CRLF":       {Keys(bytes.ReplaceAll(keys, []byte("\n"), []byte("\r\n"))), allKeys},
		"binary":     {Keys(dearmor(keys)), allKeys},
		"new format": {Keys(newFormat), []string{oldKey}},
		"truncated":  {Keys(newFormat[:100]), nil},
		"cleartext":  {Signers(inRelease), []string{oldKey, newSubkey}},
		"unsigned":   {Signers([]byte("Suite: stable\n")), nil},
	} {
		slices.Sort(c.got)
		slices.Sort(c.want)
		if !slices.Equal(c.got, c.want) {
			t.Errorf("%s: got %q, want %q", name, c.got, c.want)
		}
	}
}

func FuzzIDs(f *testing.F) {
	for _, file := range [][]byte{keys, inRelease} {
		f.Add(file)
		f.Add(dearmor(file))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		for _, id := range slices.Concat(Keys(file), Signers(file)) {
			if len(id) != 2*idBytes {
				t.Errorf("got the ID %q", id)
			}
		}
	})
}
