package main

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"strings"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
)

const noticesIntroduction = `fleet contains the following third-party software, unmodified.
To get the source of a Go module, run "go mod download NAME@VERSION".
The shapes of the SSM API are generated from botocore (Copyright Amazon.com, Inc.
or its affiliates, Apache-2.0).
The end-of-support dates are from endoflife.date (Copyright 2020 endoflife.date
contributors, MIT) and distro-info-data (Copyright Benjamin Drung and Stefano
Rivera, ISC).
The licenses of the scripts and icons in the manual are in manual/licenses.html.

`

// writeNotices writes a binary's third-party licenses and its SBOM.
func writeNotices(o options) error {
	all, err := goComponents(o.binary)
	if err != nil {
		return err
	}
	page, err := pageComponents(o.pageLicenses)
	if err != nil {
		return err
	}
	all = append(all, page...)

	text := []byte(noticesIntroduction)
	rule := strings.Repeat("=", 78)
	for _, c := range all {
		text = fmt.Appendf(text, "%s\n%s %s (%s)\n%s\n\n%s", rule, c.name, c.version, strings.Join(c.licenses, ", "), rule, c.text)
	}
	if err := os.WriteFile(o.out, text, 0o644); err != nil {
		return err
	}
	return writeSBOM(o, all)
}

func writeSBOM(o options, all []component) error {
	binary, err := os.ReadFile(o.binary)
	if err != nil {
		return err
	}

	self := component{ecosystem: "generic", name: "fleet", version: o.version, licenses: []string{license}}
	fleet := self.describe(cdx.ComponentTypeApplication)
	fleet.Hashes = &[]cdx.Hash{{Algorithm: cdx.HashAlgoSHA256, Value: fmt.Sprintf("%x", sha256.Sum256(binary))}}
	fleet.Supplier = &cdx.OrganizationalEntity{Name: o.maintainer}

	var libraries []cdx.Component
	var refs []string
	for _, c := range all {
		library := c.describe(cdx.ComponentTypeLibrary)
		libraries = append(libraries, library)
		refs = append(refs, library.BOMRef)
	}

	bom := cdx.NewBOM()
	bom.Metadata = &cdx.Metadata{Timestamp: o.time.Format(time.RFC3339), Component: &fleet}
	bom.Components = &libraries
	bom.Dependencies = &[]cdx.Dependency{{Ref: fleet.BOMRef, Dependencies: &refs}}

	var b bytes.Buffer
	encoder := cdx.NewBOMEncoder(&b, cdx.BOMFileFormatJSON).SetPretty(true).SetEscapeHTML(false)
	if err := encoder.EncodeVersion(bom, cdx.SpecVersion1_5); err != nil {
		return err
	}
	return os.WriteFile(o.sbom, b.Bytes(), 0o644)
}

func (c component) describe(kind cdx.ComponentType) cdx.Component {
	escape := strings.NewReplacer("@", "%40", "+", "%2B").Replace
	url := fmt.Sprintf("pkg:%s/%s@%s", c.ecosystem, escape(c.name), escape(c.version))
	return cdx.Component{
		Type:       kind,
		BOMRef:     url,
		PackageURL: url,
		Name:       c.name,
		Version:    c.version,
		Licenses:   &cdx.Licenses{{Expression: strings.Join(c.licenses, " AND ")}},
	}
}
