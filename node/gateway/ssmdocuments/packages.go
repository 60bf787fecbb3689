package ssmdocuments

// A Package document is a Distributor package. Its content is the manifest, which the definition
// wraps, and its attachments are the archives.
//
// A request does not contain the archives. Each attachment gives a location, in one of three forms:
//
//	SourceUrl            s3://bucket/folder        the folder of all archives that are not listed singly
//	S3FileUrl            s3://bucket/folder/a.zip  one archive
//	AttachmentReference  DOCUMENT/VERSION/a.zip    an archive of a package that is already stored

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/packages"
	"fleet/node/operator/stores"
	"fleet/node/spec/distributor"
	"fleet/node/system/outbound"
)

// storedContent returns the content of a document's definition. For a package, it first copies
// the archives to the voters.
func (s *Service) storedContent(
	ctx context.Context, c *call.Call, k *objects.Kind, name, content, versionName string, attachments []model.AttachmentsSource,
) ([]byte, error) {
	switch {
	case k != objects.Package && len(attachments) > 0:
		return nil, awserr.Unsupported("Attachments in a %s document", documentTypes[k])
	case k == objects.Freeze:
		return calendarContent(ctx, c, name, content)
	case k != objects.Package:
		return []byte(content), nil
	}

	source, err := s.packageSource(c, attachments)
	if err != nil {
		return nil, err
	}
	source.Name = name
	source.Manifest = []byte(content)
	transfer := stores.Transfer{Dial: s.Dial, Now: time.Now, Progress: func(string) {}}
	uploaded, err := packages.Upload(ctx, c.API, source, transfer)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, awsjson.Errorf(badDocumentContent, "%v", err)
	} else if err != nil {
		return nil, err
	}

	c.Warn(uploaded.Notes...)
	if versionName != "" && versionName != uploaded.Version {
		c.Warn(fmt.Sprintf("package %s: to install the version named %s, specify the version in its manifest, %s",
			name, versionName, uploaded.Version))
	}
	return uploaded.Content, nil
}

type s3Object struct{ bucket, key string }

// child returns the object of a file in the folder o, which can be the root of its bucket.
func (o s3Object) child(file string) *s3Object {
	key := strings.TrimSuffix(o.key, "/") + "/" + file
	return &s3Object{bucket: o.bucket, key: strings.TrimPrefix(key, "/")}
}

// packageSource returns a source that reads attachments. Only the bucket and key of a URL are
// used, so a request cannot make the gateway connect to an address of its choice.
func (s *Service) packageSource(c *call.Call, attachments []model.AttachmentsSource) (source packages.Source, _ error) {
	var folder *s3Object
	files := map[string]*s3Object{} // nil for a file that the fleet already has
	for _, a := range attachments {
		if a.Key == "" || len(a.Values) == 0 {
			return source, awsjson.Invalidf("an attachment requires Key and Values")
		}
		if a.Key == "AttachmentReference" {
			parts := strings.Split(objects.Document.WithoutARN(a.Values[0]), "/")
			if len(parts) != 3 {
				return source, awsjson.Invalidf("invalid AttachmentReference %.200q: expected DOCUMENT/VERSION/FILE", a.Values[0])
			}
			documentName, file := parts[0], parts[2]
			source.Reuse = append(source.Reuse, documentName)
			files[cmp.Or(a.Name, file)] = nil
			continue
		}

		bucket, key, err := outbound.SplitS3Location(a.Values[0])
		switch {
		case err != nil:
			return source, awsjson.Invalidf("invalid %s: expected s3://BUCKET/KEY, or an https URL without credentials or a query", a.Key)
		case a.Key == "S3FileUrl":
			files[cmp.Or(a.Name, path.Base(key))] = &s3Object{bucket, key}
		case folder != nil && *folder != s3Object{bucket, key}:
			return source, awserr.Unsupported("more than one SourceUrl")
		default: // SourceUrl
			folder = &s3Object{bucket, key}
		}
	}

	// Upload calls Open for each archive in the manifest. After fs.ErrNotExist, it looks for the
	// archive's checksum in this package's stored versions and in source.Reuse. That is how an
	// AttachmentReference is resolved.
	source.Open = func(ctx context.Context, file string) (io.ReadCloser, error) {
		object, named := files[file]
		if !named && folder != nil {
			object = folder.child(file)
		}
		if object == nil {
			return nil, fmt.Errorf("no attachment has this name and checksum: %w", fs.ErrNotExist)
		}
		return s.openAttachment(ctx, c, *object)
	}
	return source, nil
}

// openAttachment streams an object from the gateway's S3 endpoint.
func (s *Service) openAttachment(ctx context.Context, c *call.Call, object s3Object) (io.ReadCloser, error) {
	if s.Endpoints.URL("S3") == nil {
		return nil, awsjson.Invalidf("fleet has no S3 endpoint").
			WithHint("name one with --service s3=URL, or store the package with: fleet package put")
	}

	r, w := io.Pipe()
	go func() { // ends when r is closed
		_, err := s.Endpoints.GetObject(ctx, c.Key, object.bucket, object.key, distributor.MaxArchive, w)
		w.CloseWithError(err)
	}()

	// Wait for the first byte, so that a missing object fails here and not during a read.
	buffered := bufio.NewReader(r)
	_, err := buffered.Peek(1)
	if refusal, ok := errors.AsType[*outbound.S3Error](err); ok && refusal.Code == "NoSuchKey" {
		return nil, fmt.Errorf("s3://%s/%s: %w", object.bucket, object.key, fs.ErrNotExist)
	}
	if err != nil && err != io.EOF { // EOF only means that the object is empty
		// Report it as the client's error, because SDKs would retry a server error for minutes.
		return nil, awsjson.Invalidf("s3://%s/%s: %v", object.bucket, object.key, err)
	}

	return struct {
		io.Reader
		io.Closer
	}{buffered, r}, nil
}

// describePackage sets the fields that follow from a package's definition.
func describePackage(described *model.DocumentDescription, content []byte) error {
	p, err := distributor.Parse(content)
	if err != nil {
		return err
	}
	described.SchemaVersion = p.Spec.SchemaVersion
	described.Hash = fleet.Sum(p.Source).String()
	for _, name := range p.Spec.FileNames() {
		described.AttachmentsInformation = append(described.AttachmentsInformation, model.AttachmentInformation{Name: name})
	}
	return nil
}

// packageContent returns the manifest and the archives of a package's definition.
func packageContent(content []byte) (manifest []byte, archives []model.AttachmentContent, _ error) {
	p, err := distributor.Parse(content)
	if err != nil {
		return nil, nil, err
	}
	for _, name := range p.Spec.FileNames() {
		archives = append(archives, model.AttachmentContent{
			Name:     name,
			Size:     p.Sizes[name],
			Hash:     p.Spec.Files[name].Checksums.SHA256,
			HashType: "Sha256",
		})
	}
	return p.Source, archives, nil
}

// isPackageVersion reports whether the manifest of a package's definition has a version.
func isPackageVersion(v *fleet.DefinitionView, version string) bool {
	p, err := distributor.Parse(v.Bytes())
	return err == nil && p.Spec.Version == version
}
