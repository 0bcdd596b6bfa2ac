package protoschema

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/assent-tx/assent/internal/text/input"
)

// ReadDescriptors reads the file of a descriptor set, which may describe far more than one action needs.
func ReadDescriptors(name string) ([]byte, error) {
	const maxBytes = 256 << 20
	return input.ReadBinary(name, maxBytes)
}

// parseDescriptors reads an encoded FileDescriptorSet. It drops custom options, and the fields that buf adds.
func parseDescriptors(encoded []byte) (*protoregistry.Files, error) {
	var set descriptorpb.FileDescriptorSet
	if fromWire.Unmarshal(encoded, &set) != nil || len(set.GetFile()) == 0 {
		return nil, errors.New("it is not a FileDescriptorSet in the binary format")
	}
	included := map[string]bool{}
	for _, f := range set.GetFile() {
		included[f.GetName()] = true
	}
	for _, f := range set.GetFile() {
		for _, imported := range f.GetDependency() {
			if !included[imported] {
				return nil, fmt.Errorf("%q imports %q, which the descriptor set lacks", f.GetName(), imported)
			}
		}
		// The library skips its own check for some file names, and then exits the process.
		if e := f.GetEdition(); f.GetSyntax() == "editions" && e != descriptorpb.Edition_EDITION_2023 && e != descriptorpb.Edition_EDITION_2024 {
			return nil, fmt.Errorf("%q has the unsupported edition %v", f.GetName(), e)
		}
	}
	files, err := protodesc.NewFiles(&set)
	if err != nil {
		return nil, plain(err)
	}
	return files, nil
}

// findMethod returns the unary method that a URL names.
func findMethod(files *protoregistry.Files, rawURL string) (protoreflect.MethodDescriptor, error) {
	u, err := url.Parse(rawURL)
	if err != nil {
		return nil, errors.New("it is not a URL")
	}
	byPath := map[string]protoreflect.MethodDescriptor{}
	for file := range files.RangeFiles {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				m := service.Methods().Get(j)
				byPath[fmt.Sprintf("/%s/%s", service.FullName(), m.Name())] = m
			}
		}
	}
	switch m := byPath[u.RequestURI()]; {
	case m == nil:
		return nil, fmt.Errorf("the descriptors have no method %.200q; their methods are [%s]",
			u.RequestURI(), strings.Join(slices.Sorted(maps.Keys(byPath)), ", "))
	case m.IsStreamingClient() || m.IsStreamingServer():
		return nil, fmt.Errorf("%s is a streaming method", m.FullName())
	default:
		return m, nil
	}
}

// pruner collects the declarations that an action's methods reach.
type pruner struct {
	kept    map[protoreflect.FullName]bool         // top-level messages, enums and services, and methods
	files   map[string]protoreflect.FileDescriptor // those with a kept declaration, by path
	imports map[string][]string                    // for each such file, the paths of the files that it still needs
	inError map[protoreflect.FullName]bool         // the Any fields within a response's "error"
}

// prune returns a descriptor set with only what the action's methods need. Pruning that set again changes nothing.
func (s *Schema) prune() ([]byte, error) {
	p := pruner{
		kept: map[protoreflect.FullName]bool{}, files: map[string]protoreflect.FileDescriptor{},
		imports: map[string][]string{}, inError: map[protoreflect.FullName]bool{},
	}
	for _, m := range s.methods() {
		p.kept[m.FullName()] = true
		p.keep(m, m.Parent())
		p.keep(m, m.Input())
		p.keep(m, m.Output())
		if errorField := m.Output().Fields().ByName("error"); errorField != nil {
			for _, f := range anyFields(errorField) {
				p.inError[f.FullName()] = true
			}
		}
	}
	var set descriptorpb.FileDescriptorSet
	for _, path := range slices.Sorted(maps.Keys(p.files)) {
		set.File = append(set.File, p.file(p.files[path]))
	}
	return toWire.Marshal(&set)
}

// keep keeps the top-level declaration that contains d, and all that this declaration uses. user refers to d.
func (p *pruner) keep(user, d protoreflect.Descriptor) {
	file := d.ParentFile()
	if from := user.ParentFile().Path(); from != file.Path() {
		p.imports[from] = append(p.imports[from], file.Path())
	}
	for d.Parent() != protoreflect.Descriptor(file) {
		d = d.Parent()
	}
	if p.kept[d.FullName()] {
		return
	}
	p.kept[d.FullName()] = true
	p.files[file.Path()] = file
	if m, ok := d.(protoreflect.MessageDescriptor); ok {
		p.keepFieldTypes(m)
	}
}

func (p *pruner) keepFieldTypes(m protoreflect.MessageDescriptor) {
	for i := range m.Fields().Len() {
		if f := m.Fields().Get(i); f.Message() != nil && !isAny(f.Message()) {
			p.keep(f, f.Message())
		} else if f.Enum() != nil {
			p.keep(f, f.Enum())
		}
	}
	for i := range m.Messages().Len() {
		p.keepFieldTypes(m.Messages().Get(i))
	}
}

// file returns the kept part of a file.
func (p *pruner) file(file protoreflect.FileDescriptor) *descriptorpb.FileDescriptorProto {
	whole := protodesc.ToFileDescriptorProto(file)
	part := &descriptorpb.FileDescriptorProto{
		Name: whole.Name, Package: whole.Package, Syntax: whole.Syntax, Edition: whole.Edition,
		Dependency:  slices.Compact(slices.Sorted(slices.Values(p.imports[file.Path()]))),
		MessageType: onlyKept(p, file.Package(), whole.GetMessageType()),
		EnumType:    onlyKept(p, file.Package(), whole.GetEnumType()),
		Service:     onlyKept(p, file.Package(), whole.GetService()),
	}
	if features := whole.GetOptions().GetFeatures(); features != nil { // no other option of a file affects the encoding
		part.Options = &descriptorpb.FileOptions{Features: features}
	}
	for _, service := range part.GetService() {
		service.Method = onlyKept(p, file.Package().Append(protoreflect.Name(service.GetName())), service.GetMethod())
	}
	dropExtensions(part.GetMessageType())
	p.removeAny(part.GetMessageType(), file.Messages())
	return part
}

func onlyKept[T interface{ GetName() string }](p *pruner, scope protoreflect.FullName, list []T) []T {
	return slices.DeleteFunc(list, func(d T) bool { return !p.kept[scope.Append(protoreflect.Name(d.GetName()))] })
}

// dropExtensions removes the extensions that messages declare, because those may refer to pruned types.
func dropExtensions(messages []*descriptorpb.DescriptorProto) {
	for _, m := range messages {
		m.Extension = nil
		dropExtensions(m.GetNestedType())
	}
}
