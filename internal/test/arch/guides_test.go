package arch

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// The README gives tests as evidence, in links whose titles are the tests' names.
func TestReadmeLinksToTestsThatExist(t *testing.T) {
	texts := readRepository(t, os.DirFS(*root)).texts
	links := regexp.MustCompile(`(?m)^\[\w+\]: (\S+_test\.go) "(\w+)"$`).FindAllStringSubmatch(texts["README.md"], -1)
	if len(links) == 0 {
		t.Fatal("the README links to no test")
	}
	for _, link := range links {
		if file, name := link[1], link[2]; !strings.Contains(texts[file], "\nfunc "+name+"(") {
			t.Errorf("%s has no %s", file, name)
		}
	}
}
