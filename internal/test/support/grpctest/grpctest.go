// Package grpctest has a payment service for the tests of gRPC actions. Its types are in payment.txtpb rather than in
// generated code, so that a test can register a variant of them.
package grpctest

import (
	"context"
	_ "embed"
	"encoding/json/jsontext"
	"net"
	"path"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// Values for a registration, and for a response.
const (
	Service     = "/shop.v1.PaymentService/" // a URL's path, without the method
	UndoRequest = `{"amount":"{payload.cents}","charge_id":"{result.charge_id}"}`
	Paid        = `{"charge_id":"ch_1","success":true,"state":"PAID"}`
)

//go:embed payment.txtpb
var source string

var methods = testkit.Must(protodesc.NewFile(file(), protoregistry.GlobalFiles)).Services().Get(0).Methods()

func file(oldNew ...string) *descriptorpb.FileDescriptorProto {
	text := strings.NewReplacer(oldNew...).Replace(source)
	if len(oldNew) > 0 && text == source {
		panic("payment.txtpb does not contain " + oldNew[0])
	}
	f := &descriptorpb.FileDescriptorProto{}
	return testkit.Must(f, prototext.Unmarshal([]byte(text), f))
}

// Descriptors returns the service's descriptor set, after the given replacements in payment.txtpb.
func Descriptors(oldNew ...string) []byte {
	return testkit.Must(proto.Marshal(&descriptorpb.FileDescriptorSet{File: []*descriptorpb.FileDescriptorProto{
		protodesc.ToFileDescriptorProto(anypb.File_google_protobuf_any_proto),
		protodesc.ToFileDescriptorProto(durationpb.File_google_protobuf_duration_proto),
		protodesc.ToFileDescriptorProto(structpb.File_google_protobuf_struct_proto),
		protodesc.ToFileDescriptorProto(timestamppb.File_google_protobuf_timestamp_proto),
		file(oldNew...),
	}}))
}

// Charge returns the action "charge" at a server such as grpc://127.0.0.1:50051.
func Charge(server string) wire.Action {
	return wire.Action{
		Name: "charge", DoURL: server + Service + "Charge", UndoURL: server + Service + "Refund",
		Descriptors: Descriptors(), UndoRequest: UndoRequest,
	}
}

// RequestJSON decodes a method's request.
func RequestJSON(method string, encoded []byte) string {
	m := dynamicpb.NewMessage(methods.ByName(protoreflect.Name(method)).Input())
	return toJSON(testkit.Must(m, proto.Unmarshal(encoded, m)))
}

func toJSON(m proto.Message) string {
	text := jsontext.Value(testkit.Must(protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)))
	return string(*testkit.Must(&text, text.Compact()))
}

// Handler implements the methods, such as "Charge". Requests and responses are JSON.
type Handler func(ctx context.Context, method, request string) (response string, err error)

// Serve serves the payment service until the test ends.
func Serve(t testing.TB, l net.Listener, handle Handler, options ...grpc.ServerOption) *grpc.Server {
	t.Helper()
	s := grpc.NewServer(append(options, grpc.WaitForHandlers(true), grpc.UnknownServiceHandler(handle.serve))...)
	go func() { _ = s.Serve(l) }() // fails if the test stops the server at once
	t.Cleanup(s.Stop)
	return s
}

func (handle Handler) serve(_ any, stream grpc.ServerStream) error {
	full, _ := grpc.MethodFromServerStream(stream)
	service, name := path.Split(full)
	method := methods.ByName(protoreflect.Name(name))
	if service != Service || method == nil {
		return status.Error(codes.Unimplemented, "unknown method "+full)
	}
	request, response := dynamicpb.NewMessage(method.Input()), dynamicpb.NewMessage(method.Output())
	if err := stream.RecvMsg(request); err != nil {
		return err
	}
	text, err := handle(stream.Context(), name, toJSON(request))
	if err != nil {
		return err
	}
	return stream.SendMsg(testkit.Must(response, protojson.Unmarshal([]byte(text), response)))
}
