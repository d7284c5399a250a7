package bind

import "encoding/json"

// EncodePolicies returns the argument of pgcatalog.FirstApplyingSQL.
func EncodePolicies(policies []Policy) []byte {
	encoded, _ := json.Marshal(policies) // strings always encode
	return encoded
}
