package ssm

// Parameter is one version of a parameter, as returned by read operations.
type Parameter struct {
	Name             string `json:"Name"`
	Type             string `json:"Type"` // String, StringList or SecureString
	Value            string `json:"Value"`
	Version          int64  `json:"Version"`
	Selector         string `json:"Selector,omitempty"` // ":3" or ":prod", as it was asked for
	LastModifiedDate Time   `json:"LastModifiedDate"`
	ARN              string `json:"ARN"`
	DataType         string `json:"DataType"` // "text"
}

// GetParameterRequest asks for one parameter.
type GetParameterRequest struct {
	Name           string `json:"Name"` // a name or an ARN, optionally followed by ":3" or ":label"
	WithDecryption bool   `json:"WithDecryption"`
}

// GetParameterResult is the parameter.
type GetParameterResult struct {
	Parameter Parameter `json:"Parameter"`
}

// GetParametersRequest asks for 1 to 10 parameters.
type GetParametersRequest struct {
	Names          []string `json:"Names"`
	WithDecryption bool     `json:"WithDecryption"`
}

// GetParametersResult has the parameters that were found.
type GetParametersResult struct {
	Parameters        []Parameter `json:"Parameters"`
	InvalidParameters []string    `json:"InvalidParameters"`
}

// ParameterStringFilter selects the parameters that match any of its values.
type ParameterStringFilter struct {
	Key    string   `json:"Key"`
	Option string   `json:"Option"` // Equals, BeginsWith, Contains, Recursive or OneLevel
	Values []string `json:"Values"`
}

// GetParametersByPathRequest asks for the parameters below a path.
type GetParametersByPathRequest struct {
	Path             string                  `json:"Path"`
	Recursive        bool                    `json:"Recursive"`
	ParameterFilters []ParameterStringFilter `json:"ParameterFilters"` // Type, KeyId, Label
	WithDecryption   bool                    `json:"WithDecryption"`
	MaxResults       int                     `json:"MaxResults"` // 1 to 10
	NextToken        string                  `json:"NextToken"`
}

// GetParametersByPathResult is one page.
type GetParametersByPathResult struct {
	Parameters []Parameter `json:"Parameters"`
	NextToken  string      `json:"NextToken,omitempty"`
}

// GetParameterHistoryRequest asks for the versions of a parameter.
type GetParameterHistoryRequest struct {
	Name           string `json:"Name"`
	WithDecryption bool   `json:"WithDecryption"`
	MaxResults     int    `json:"MaxResults"` // 1 to 50
	NextToken      string `json:"NextToken"`
}

// ParameterHistory is one version of a parameter.
type ParameterHistory struct {
	Name             string   `json:"Name"`
	Type             string   `json:"Type"`
	KeyId            string   `json:"KeyId,omitempty"`
	LastModifiedDate Time     `json:"LastModifiedDate"`
	LastModifiedUser string   `json:"LastModifiedUser"`
	Description      string   `json:"Description,omitempty"`
	Value            string   `json:"Value"`
	AllowedPattern   string   `json:"AllowedPattern,omitempty"`
	Version          int64    `json:"Version"`
	Labels           []string `json:"Labels"`
	Tier             string   `json:"Tier"`     // "Standard"
	Policies         []string `json:"Policies"` // always empty
	DataType         string   `json:"DataType"`
}

// GetParameterHistoryResult is one page, the oldest first.
type GetParameterHistoryResult struct {
	Parameters []ParameterHistory `json:"Parameters"`
	NextToken  string             `json:"NextToken,omitempty"`
}

// ParametersFilter is the older form of ParameterStringFilter. It matches names by prefix, and
// types and keys exactly.
type ParametersFilter struct {
	Key    string   `json:"Key"` // Name, Type or KeyId
	Values []string `json:"Values"`
}

// DescribeParametersRequest lists parameters.
type DescribeParametersRequest struct {
	Filters          []ParametersFilter      `json:"Filters"`
	ParameterFilters []ParameterStringFilter `json:"ParameterFilters"`
	MaxResults       int                     `json:"MaxResults"` // 1 to 50
	NextToken        string                  `json:"NextToken"`
	Shared           bool                    `json:"Shared"`
}

// ParameterMetadata is a parameter without its value.
type ParameterMetadata struct {
	Name             string   `json:"Name"`
	ARN              string   `json:"ARN"`
	Type             string   `json:"Type"`
	KeyId            string   `json:"KeyId,omitempty"`
	LastModifiedDate Time     `json:"LastModifiedDate"`
	LastModifiedUser string   `json:"LastModifiedUser"`
	Description      string   `json:"Description,omitempty"`
	AllowedPattern   string   `json:"AllowedPattern,omitempty"`
	Version          int64    `json:"Version"`
	Tier             string   `json:"Tier"`
	Policies         []string `json:"Policies"`
	DataType         string   `json:"DataType"`
}

// DescribeParametersResult is one page.
type DescribeParametersResult struct {
	Parameters []ParameterMetadata `json:"Parameters"`
	NextToken  string              `json:"NextToken,omitempty"`
}
