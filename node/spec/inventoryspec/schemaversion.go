package inventoryspec

// SchemaVersionOf returns the version of a type's schema in SSM.
func SchemaVersionOf(typeName string) string {
	if typeName == "AWS:Application" {
		return "1.1"
	}
	return "1.0"
}
