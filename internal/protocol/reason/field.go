package reason

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// About records in Details which request field the error concerns, and returns e.
func (e *Error) About(field string) *Error {
	if field != "" {
		e.Details = map[string]string{"field": field}
	}
	return e
}

// Exceeds records in Details which field is too large and what its limit is, and returns e.
func (e *Error) Exceeds(field string, limit int) *Error {
	e.Details = map[string]string{"field": field, "limit": strconv.Itoa(limit)}
	return e
}

// InField names the field in both the message and the details if err is an *Error. It returns any other error,
// including nil, unchanged.
func InField(err error, field string) error {
	if e, ok := errors.AsType[*Error](err); ok {
		e.Message = fmt.Sprintf("field %q: %s", field, e.Message)
		return e.About(field)
	}
	return err
}

// NotOneOf returns the error for a field whose value is not one of the allowed names.
func NotOneOf[S ~string](value S, known ...S) *Error {
	names := make([]string, len(known))
	for i, name := range known {
		names[i] = string(name)
	}
	return New(InvalidField, "use one of: "+strings.Join(names, ", "), "%.60q is not a known value", value)
}
