package image

import (
	"context"
	"fmt"

	"github.com/google/go-containerregistry/pkg/authn"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

// Push uploads all architectures, with the credentials of "docker login" or "podman login".
// A name without a tag gets the version.
func Push(ctx context.Context, name string, index v1.ImageIndex) error {
	tag, err := parseName(name, index)
	if err != nil {
		return err
	}
	if tag.RegistryStr() == "" {
		return fmt.Errorf("%q names no registry: write, for example, registry.example.com/%[1]s", name)
	}
	if err := remote.WriteIndex(tag, index, remote.WithContext(ctx), remote.WithAuthFromKeychain(authn.DefaultKeychain)); err != nil {
		return fmt.Errorf("cannot push %s (if the registry needs a login, run: docker login %s): %w", tag.Name(), tag.RegistryStr(), err)
	}
	return nil
}
