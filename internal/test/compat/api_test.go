package compat

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
)

// apiDiffers maps each deliberate break to the words with which the changelog names it.
var apiDiffers = map[string]string{}

var recordAPI = flag.String("api.record", "", "write the API definition to this file (scripts/record-release.sh)")

// Requests and response readers written for the previous release work with today's API. internal/node/server
// tests that the REST routes and fields are those of the definition.
func TestAPI(t *testing.T) {
	today := protodesc.ToFileDescriptorProto(assentv1.File_assent_v1_assent_proto)
	if *recordAPI != "" {
		data, err := proto.Marshal(&descriptorpb.FileDescriptorSet{File: []*descriptorpb.FileDescriptorProto{today}})
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(*recordAPI, data, 0o600); err != nil {
			t.Fatal(err)
		}
		return
	}
	data, err := os.ReadFile(filepath.Join("testdata", Previous, "api.binpb"))
	if err != nil {
		t.Fatal(err)
	}
	var released descriptorpb.FileDescriptorSet
	if err := proto.Unmarshal(data, &released); err != nil {
		t.Fatal(err)
	}
	if len(released.GetFile()) != 1 || len(released.GetFile()[0].GetService()) == 0 {
		t.Fatalf("%d files instead of assent.proto", len(released.GetFile()))
	}
	requireAnnounced(t, apiBreaks(released.GetFile()[0], today), apiDiffers)
}

func requireAnnounced(t *testing.T, broken []string, deliberate map[string]string) {
	t.Helper()
	unreleased, err := Unreleased("../../../CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range Unannounced(broken, deliberate, unreleased) {
		t.Error(b)
	}
}

// apiBreaks lists everything in the old definition that the new one removes or changes.
// Messages, fields and methods are matched by name, not position.
func apiBreaks(old, now *descriptorpb.FileDescriptorProto) []string {
	return lacks(old.GetPackage(), old.ProtoReflect(), now.ProtoReflect())
}

func lacks(at string, old, now protoreflect.Message) []string {
	var broken []string
	old.Range(func(f protoreflect.FieldDescriptor, was protoreflect.Value) bool {
		is := now.Get(f)
		switch {
		case f.IsList():
			for i := range was.List().Len() {
				broken = append(broken, lacksElement(at, f, was.List().Get(i), is.List())...)
			}
		case f.Message() != nil:
			broken = append(broken, lacks(at, was.Message(), is.Message())...)
		case !was.Equal(is):
			broken = append(broken, fmt.Sprintf("%s: %s was %v, is %v", at, f.Name(), was, is))
		}
		return true
	})
	slices.Sort(broken)
	return broken
}

func lacksElement(at string, f protoreflect.FieldDescriptor, was protoreflect.Value, now protoreflect.List) []string {
	named := f.Message() != nil && f.Message().Fields().ByName("name") != nil
	name := was.String()
	if named {
		name = nameOf(was)
	}
	for i := range now.Len() {
		switch is := now.Get(i); {
		case named && nameOf(is) == name:
			return lacks(at+"."+name, was.Message(), is.Message())
		case !named && was.Equal(is):
			return nil
		}
	}
	return []string{fmt.Sprintf("%s: %s %s is gone", at, f.Name(), name)}
}

func nameOf(element protoreflect.Value) string {
	m := element.Message()
	return m.Get(m.Descriptor().Fields().ByName("name")).String()
}

// Every removal from the definition, and every change to it, is detected.
func TestAPIBreaksAreDetected(t *testing.T) {
	old := protodesc.ToFileDescriptorProto(assentv1.File_assent_v1_assent_proto)
	message := func(f *descriptorpb.FileDescriptorProto, name string) *descriptorpb.DescriptorProto {
		return f.GetMessageType()[slices.IndexFunc(f.GetMessageType(), func(m *descriptorpb.DescriptorProto) bool { return m.GetName() == name })]
	}
	for _, c := range []struct {
		change func(f *descriptorpb.FileDescriptorProto)
		want   []string
	}{
		{func(f *descriptorpb.FileDescriptorProto) {
			f.MessageType = append([]*descriptorpb.DescriptorProto{{Name: proto.String("New")}}, f.GetMessageType()...)
		}, nil},
		{func(f *descriptorpb.FileDescriptorProto) {
			m := message(f, "Transaction")
			m.Field = m.GetField()[1:]
		}, []string{"assent.v1.Transaction: field id is gone"}},
		{func(f *descriptorpb.FileDescriptorProto) {
			message(f, "Transaction").GetField()[0].Number = proto.Int32(99)
		}, []string{"assent.v1.Transaction.id: number was 1, is 99"}},
		{func(f *descriptorpb.FileDescriptorProto) {
			f.GetService()[0].Method = f.GetService()[0].GetMethod()[1:]
		}, []string{"assent.v1.TransactionService: method SubmitTransaction is gone"}},
		{func(f *descriptorpb.FileDescriptorProto) {
			rule := proto.GetExtension(f.GetService()[0].GetMethod()[0].GetOptions(), annotations.E_Http).(*annotations.HttpRule)
			rule.Pattern = &annotations.HttpRule_Post{Post: "/v2/transactions"}
		}, []string{"assent.v1.TransactionService.SubmitTransaction: post was /v1/transactions, is /v2/transactions"}},
	} {
		now := proto.CloneOf(old)
		c.change(now)
		if got := apiBreaks(old, now); !slices.Equal(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
