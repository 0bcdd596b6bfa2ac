# One pull request a month for each ecosystem, because a CI run takes about an hour.
version: 2
updates:
  - package-ecosystem: gomod
    directories: [/, /deploy, /examples/gorm, /scripts/performance/restate] # the middle two depend on the first, so they change with it
    schedule: {interval: monthly}
    groups:
      go: {patterns: ["*"]}

  - package-ecosystem: npm
    directories: [/sdk/typescript, /scripts/site, /scripts/performance/restate, /internal/node/console/testdata]
    schedule: {interval: monthly}
    groups:
      npm: {patterns: ["*"]}

  - package-ecosystem: pip
    directory: /sdk/python
    exclude-paths: [requirements-oldest.txt] # pins the oldest supported versions
    versioning-strategy: increase-if-necessary
    schedule: {interval: monthly}
    groups:
      python: {patterns: ["*"]}

  - package-ecosystem: maven
    directory: /sdk/java
    schedule: {interval: monthly}
    groups:
      java: {patterns: ["*"]}

  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: monthly}
    groups:
      actions: {patterns: ["*"]}
