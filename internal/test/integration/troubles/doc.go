// Package troubles takes every agent through the daily troubles of its real server, and checks that the findings
// name the true cause and a remedy that works.
package troubles
