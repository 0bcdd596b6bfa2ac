package testkit

import (
	"slices"
	"strings"
	"sync"
)

// LogBuffer collects a log that a test reads while other goroutines write it. The zero value is ready to use.
type LogBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *LogBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *LogBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// Contains reports whether text is in the log.
func (b *LogBuffer) Contains(text string) bool { return strings.Contains(b.String(), text) }

// Lines returns the lines that contain all of parts.
func (b *LogBuffer) Lines(parts ...string) (lines []string) {
	for line := range strings.Lines(b.String()) {
		if containsAll(line, parts) {
			lines = append(lines, line)
		}
	}
	return lines
}

func containsAll(text string, parts []string) bool {
	return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(text, part) })
}
