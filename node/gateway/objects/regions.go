package objects

// In AWS, each region has its own parameters and documents. A fleet has one set, so a program that uses
// the same name in two regions changes one object twice. That cannot be an error, because two clients
// that mean the same object may just be configured with different regions.

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
)

// regionAnnotation has the region of the last request that stored a version.
const regionAnnotation = "Region"

// OtherRegionNote explains that an object was stored in another region than the request's. It returns ""
// if the region is the same or unknown.
func OtherRegionNote(c *call.Call, v *fleet.DefinitionView) string {
	region := v.Annotations[regionAnnotation]
	if region == "" || region == c.Region {
		return ""
	}
	return fmt.Sprintf("%s was stored in %.64s, and is the same object in %s, because a fleet has no regions; "+
		"to keep them apart, put the region in the name", v.Name, region, c.Region)
}

// WarnOfOtherRegion warns if the request has changed or deleted old, which was stored in another region.
func WarnOfOtherRegion(c *call.Call, old *fleet.DefinitionView) {
	if note := OtherRegionNote(c, old); note != "" {
		c.Report(note)
	}
}
