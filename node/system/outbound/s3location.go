package outbound

// This file parses the three ways to name an S3 object:
//
//	s3://BUCKET/KEY
//	https://BUCKET.s3.eu-west-1.amazonaws.com/KEY   (virtual-hosted, recognized only for AWS)
//	https://HOST/BUCKET/KEY                         (path-style)

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"fleet/node/lib/lazyregexp"
)

const defaultS3Region = "us-east-1"

// The parts of awsHost, in their order.
const (
	awsHostBucket  = `(?:(.+)\.)?`
	awsHostService = `s3(?:-fips|-accelerate|-external-1)?(?:\.dualstack)?`
	awsHostRegion  = `(?:[.-]([a-z]+(?:-[a-z]+)+-\d+))?` // .eu-west-1 or -eu-west-1
	awsHostDomain  = `\.amazonaws\.com(?:\.cn)?`
)

var (
	bucketName = lazyregexp.New(`^[a-zA-Z0-9][a-zA-Z0-9._-]{0,254}$`)
	dnsBucket  = lazyregexp.New(`^[a-z0-9][a-z0-9-]{1,61}[a-z0-9]$`) // AWS's certificates do not cover names with dots
	regionName = lazyregexp.New(`^[a-zA-Z0-9_-]{1,64}$`)

	// awsHost captures the bucket of a virtual-hosted URL, and the region. Both are optional.
	awsHost = lazyregexp.New(`^` + awsHostBucket + awsHostService + awsHostRegion + awsHostDomain + `$`)
)

// bucket is where requests go.
type bucket struct {
	name, region string
	base         url.URL // includes the bucket name, in the host or at the end of the path
	anyRegion    bool    // an AWS bucket whose region was not specified
}

// awsBucket returns the address of a bucket at AWS. It is virtual-hosted if the name permits that.
func awsBucket(name, region string) bucket {
	b := bucket{name: name, region: region, anyRegion: region == ""}
	b.base = url.URL{Scheme: "https", Host: "s3." + cmp.Or(region, defaultS3Region) + ".amazonaws.com"}
	if strings.HasPrefix(region, "cn-") {
		b.base.Host += ".cn"
	}
	if dnsBucket.MatchString(name) {
		b.base.Host = name + "." + b.base.Host
	} else {
		b.base.Path = "/" + name
	}
	return b
}

// parseS3Location returns the bucket and key of a location. In s3://BUCKET/KEY the key is
// literal, as for the AWS CLI. In a URL it is escaped and "+" is a space, as for SSM.
func parseS3Location(location, endpoint, region string) (b bucket, key string, err error) {
	location = strings.TrimSpace(location)
	endpoint = strings.TrimSpace(endpoint)
	region = strings.TrimSpace(region)
	if region != "" && !regionName.MatchString(region) {
		return b, "", fmt.Errorf("invalid region %.64q: expected a name such as eu-west-1", region)
	}

	if scheme, rest, _ := strings.Cut(location, "://"); strings.EqualFold(scheme, "s3") {
		var name string
		name, key, _ = strings.Cut(rest, "/")
		b = awsBucket(name, region)
	} else {
		b, key, err = parseS3URL(location, region)
		if err != nil {
			return b, "", err
		}
	}
	if !bucketName.MatchString(b.name) {
		return b, "", errors.New("the S3 location has no valid bucket name: expected s3://BUCKET/KEY")
	}

	if endpoint != "" {
		if err := b.useEndpoint(endpoint, region); err != nil {
			return b, "", err
		}
	}
	return b, key, nil
}

// useEndpoint directs requests to endpoint, in path style. An explicit region takes precedence over
// one in the endpoint's host name, and both over the one that b has.
func (b *bucket) useEndpoint(endpoint, region string) error {
	if !strings.Contains(endpoint, "://") {
		endpoint = "https://" + endpoint
	}
	u, ok := parseServerURL(endpoint)
	if !ok {
		return errors.New("invalid S3 endpoint: expected https://HOST[:PORT], without credentials or a query")
	}

	b.base = url.URL{Scheme: u.Scheme, Host: u.Host, Path: strings.TrimRight(u.Path, "/") + "/" + b.name}
	b.anyRegion = false
	if m := awsHost.FindStringSubmatch(u.Hostname()); m != nil {
		hostRegion := m[2]
		b.region = cmp.Or(region, hostRegion, b.region)
	}
	return nil
}

// SplitS3Location returns the bucket name and the key of an s3:// location or a URL.
func SplitS3Location(location string) (name, key string, err error) {
	b, key, err := parseS3Location(location, "", "")
	return b.name, key, err
}

// parseS3URL parses a virtual-hosted or path-style URL.
func parseS3URL(location, region string) (b bucket, key string, err error) {
	u, ok := parseServerURL(strings.ReplaceAll(location, "+", "%20"))
	if !ok {
		return b, "", errors.New("invalid S3 location: expected s3://BUCKET/KEY, or an https URL without credentials or a query; a presigned URL needs sourceType HTTP")
	}
	b = bucket{region: region, base: url.URL{Scheme: u.Scheme, Host: u.Host}}
	key = strings.TrimPrefix(u.Path, "/")

	rebuildHost := false
	if m := awsHost.FindStringSubmatch(u.Hostname()); m != nil {
		hostBucket, hostRegion := m[1], m[2]
		b.name = hostBucket
		b.region = cmp.Or(region, hostRegion)
		// Requests need a regional host, and AWS's certificates do not cover bucket names with dots.
		rebuildHost = hostRegion == "" || strings.Contains(hostBucket, ".")
	}
	if b.name == "" { // a path-style URL
		b.name, key, _ = strings.Cut(key, "/")
		b.base.Path = "/" + b.name
	}
	if rebuildHost {
		b = awsBucket(b.name, b.region)
	}
	return b, key, nil
}

func parseServerURL(text string) (*url.URL, bool) {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || !isHTTP(u) {
		return nil, false
	}
	if u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return nil, false
	}

	// Servers verify the signature against the host without its default port.
	u.Host = strings.TrimSuffix(strings.ToLower(u.Host), ":"+defaultPorts[u.Scheme])
	return u, true
}

// url returns the URL of a key, or of the bucket if key is empty. Signature Version 4 requires
// escaping everything but unreserved characters and slashes: "a b/c+d" becomes "a%20b/c%2Bd".
func (b bucket) url(key string, query url.Values) string {
	path := b.base.Path
	if key != "" || path == "" {
		path += "/" + key
	}

	// QueryEscape comes closest, but it escapes slashes and writes a space as "+".
	text := b.base.Scheme + "://" + b.base.Host + strings.ReplaceAll(url.QueryEscape(path), "%2F", "/")
	if len(query) > 0 {
		text += "?" + query.Encode()
	}
	return strings.ReplaceAll(text, "+", "%20")
}
