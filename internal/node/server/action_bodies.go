package server

import (
	"encoding/json/jsontext"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// This file converts the descriptions of an action's response bodies. A description that cannot be converted stays
// invalid, so that wire.ServiceSpec.Check rejects it and names its field.

func descriptionsBody(list []*structpb.Struct) (out []jsontext.Value) {
	for _, description := range list {
		text, _ := description.MarshalJSON() // empty if a value is NaN or unset
		out = append(out, text)
	}
	return out
}

// descriptionSpecs also removes spaces and sorts the members, so that a repeated registration is recognized as a renewal.
func descriptionSpecs(list []jsontext.Value) (out []string) {
	for _, description := range list {
		text := description.Clone()
		_ = text.Canonicalize(jsontext.CanonicalizeRawInts(false), jsontext.CanonicalizeRawFloats(false)) // unchanged if invalid
		out = append(out, string(text))
	}
	return out
}

func descriptionsJSON(list []string) (out []jsontext.Value) {
	for _, description := range list {
		out = append(out, jsontext.Value(description))
	}
	return out
}

func descriptionsProto(list []string) (out []*structpb.Struct) {
	for _, description := range list {
		object := &structpb.Struct{}
		_ = object.UnmarshalJSON([]byte(description)) // it was checked when it was registered
		out = append(out, object)
	}
	return out
}

func undoRequestBody(object *structpb.Struct, at string) (jsontext.Value, error) {
	if object == nil {
		return nil, nil
	}
	text, err := object.MarshalJSON()
	if err != nil {
		return nil, reason.InField(reason.New(reason.InvalidField, "set every value, and use no NaN", "it has no JSON form"), at+".undo_request")
	}
	return text, nil
}

func undoRequestSpec(text jsontext.Value) string {
	if len(text) == 0 || text.Kind() == 'n' {
		return ""
	}
	return descriptionSpecs([]jsontext.Value{text})[0]
}
