package input

import "testing"

func TestWindowsPathsAreAcceptedOnlyOnWindows(t *testing.T) {
	t.Setenv("HOME", `C:\Users\me`)
	for path, want := range map[string]string{
		`C:\assent\ca.pem`: `C:\assent\ca.pem`, `C:/ca.pem`: `C:/ca.pem`, `.\token`: `.\token`,
		`\\files\assent\token`: `\\files\assent\token`, `~\token`: `C:\Users\me\token`,
	} {
		if got, err := pathOn("windows", path); got != want || err != nil {
			t.Errorf("%s on Windows: %q, %v", path, got, err)
		}
		if got, err := pathOn("linux", path); err == nil {
			t.Errorf("%s on Linux: %q", path, got)
		}
	}
}
