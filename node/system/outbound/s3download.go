package outbound

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path/filepath"
	"strings"
)

// MaxS3Objects is the largest number of objects in a folder that is fetched.
const MaxS3Objects = 10000

// S3Request is an object or a folder to fetch.
type S3Request struct {
	S3Config
	SHA256   string // optional expected digest, in hex
	Insecure bool   // allow plain HTTP without a digest
}

// S3File is one object of a download.
type S3File struct {
	Key  string
	Path string // a clean, local path below the folder; empty if the download is this object alone

	// Fetch writes the content. On error, the caller must discard what was written.
	Fetch func(io.Writer) error
}

// FetchS3 calls save for the object, or for each object in the folder. As in SSM, a key without
// a final slash is a folder if objects exist below it. Together they can have MaxSize bytes.
func FetchS3(ctx context.Context, r S3Request, save func(S3File) error) error {
	config, err := Route{}.TLSConfig("")
	if err != nil {
		return err
	}

	// Borrow the default Route's dialer and its choice of the environment's proxy. Its
	// HTTPClient cannot be used, because that limits each response to MaxResponse bytes.
	transport := &http.Transport{
		Proxy:                  new(routed).checkedProxyFor,
		OnProxyConnectResponse: checkTunnel,
		DialContext:            Route{}.dialDirect,
		TLSClientConfig:        config,
		TLSHandshakeTimeout:    headerTime,
		ResponseHeaderTimeout:  headerTime,
	}
	s, err := NewS3(r.S3Config, &http.Client{Transport: transport})
	if err != nil {
		return err
	}
	defer s.Close()

	digest, err := hex.DecodeString(r.SHA256)
	validDigest := err == nil && len(digest) == sha256.Size
	switch {
	case r.SHA256 != "" && !validDigest:
		return errors.New("sha256 is not 64 hex digits")
	case r.SHA256 != "" && s.isFolder():
		return errors.New("sha256 applies to one object, but path is a folder")
	case s.bucket.base.Scheme != "https" && r.SHA256 == "" && !r.Insecure:
		return errors.New("plain HTTP does not protect the content: use https, specify sha256, or set allowInsecureDownload")
	}

	files := []S3File{{Key: s.Key}}
	if r.SHA256 == "" { // a digest implies a single object
		files, err = s.filesAtKey(ctx)
		if err != nil {
			return err
		}
	}

	download := &s3Download{client: s, wantSHA256: r.SHA256, bytesLeft: MaxSize}
	for _, file := range files {
		file.Fetch = func(w io.Writer) error { return download.fetch(ctx, file.Key, w) }
		if err := save(file); err != nil {
			return fmt.Errorf("%.100q: %w", file.Key, err)
		}
	}
	return nil
}

// s3Download fetches the objects of one request, which share a size limit.
type s3Download struct {
	client     *S3
	wantSHA256 string // empty if any content is accepted
	bytesLeft  int64
}

// fetch writes one object to w, and then verifies its digest.
func (d *s3Download) fetch(ctx context.Context, key string, w io.Writer) error {
	sum := sha256.New()
	n, err := d.client.Get(ctx, key, d.bytesLeft, io.MultiWriter(w, sum))
	d.bytesLeft -= n // a partial download counts too
	if err != nil {
		return err
	}

	got := hex.EncodeToString(sum.Sum(nil))
	if d.wantSHA256 != "" && !strings.EqualFold(got, d.wantSHA256) {
		return fmt.Errorf("its SHA-256 is %s, which does not match sha256", got)
	}
	return nil
}

// isFolder reports whether the location's key can only name a folder.
func (s *S3) isFolder() bool { return s.Key == "" || strings.HasSuffix(s.Key, "/") }

// filesAtKey returns the files below the location's key or, if there are none, that object itself.
func (s *S3) filesAtKey(ctx context.Context) ([]S3File, error) {
	object := []S3File{{Key: s.Key}}
	files, err := s.listFolder(ctx)
	if err != nil {
		var refusal *S3Error
		rejected := errors.As(err, &refusal) && refusal.Status < http.StatusInternalServerError
		if rejected && !s.isFolder() {
			return object, nil // reading an object does not require list permission
		}
		return nil, err
	}

	switch {
	case len(files) > 0:
		return files, nil
	case s.isFolder():
		return nil, fmt.Errorf("bucket %s has no objects in folder %.200q", s.bucket.name, s.Key)
	}
	return object, nil
}

// listFolder returns the files below the location's key.
func (s *S3) listFolder(ctx context.Context) ([]S3File, error) {
	prefix := s.Key
	if prefix != "" && !strings.HasSuffix(prefix, "/") {
		prefix += "/"
	}

	var files []S3File
	objects := 0
	left := int64(MaxSize)
	for entry, err := range s.List(ctx, prefix) {
		if err != nil {
			return nil, err
		}

		objects++
		left -= max(entry.Size, 0)
		if objects > MaxS3Objects || left < 0 {
			return nil, fmt.Errorf("the folder exceeds the limit of %d objects or %d bytes", MaxS3Objects, MaxSize)
		}
		if strings.HasSuffix(entry.Key, "/") {
			continue // consoles create these to show empty folders
		}

		// The key becomes a local path, so one such as "folder/../x" must not escape the destination.
		path, below := strings.CutPrefix(entry.Key, prefix)
		if !below || path == "." || !fs.ValidPath(path) || !filepath.IsLocal(path) {
			return nil, fmt.Errorf("the key %.200q is not a valid path inside the folder", entry.Key)
		}
		files = append(files, S3File{Key: entry.Key, Path: path})
	}
	return files, nil
}
