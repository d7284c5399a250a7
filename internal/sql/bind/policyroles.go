package bind

import (
	"encoding/json"

	"ringside/internal/pgcatalog"
)

// FirstApplyingSQL takes the result of EncodePolicies.
const FirstApplyingSQL = pgcatalog.FirstApplyingSQL

// EncodePolicies returns the argument of FirstApplyingSQL.
func EncodePolicies(policies []Policy) []byte {
	encoded, _ := json.Marshal(policies) // strings always encode
	return encoded
}
