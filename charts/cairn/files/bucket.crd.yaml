apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: buckets.apps.cozystack.io
spec:
  group: apps.cozystack.io
  names:
    kind: Bucket
    plural: buckets
    shortNames:
    - s3b
    singular: bucket
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.conditions[?(@.type=='Ready')].status
      name: Ready
      type: string
    - jsonPath: .status.endpoint
      name: Endpoint
      type: string
    - jsonPath: .status.usage.objects
      name: Objects
      type: integer
    - jsonPath: .status.usage.size
      name: Size
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          An S3 bucket with the same name as the resource, its access keys, and Secrets
          that hold them.
        properties:
          appVersion:
            description: Has no effect. Cozystack adds it to a resource.
            type: string
          spec:
            default: {}
            description: The desired state of the bucket. All fields are optional.
            properties:
              cors:
                description: >-
                  CORS rules. The first rule that matches a request applies. An empty list
                  removes all rules.
                items:
                  description: A CORS rule, as in S3.
                  properties:
                    allowedHeaders:
                      description: Request headers that a preflight may ask for. Each can contain one `*`.
                      items:
                        maxLength: 64
                        minLength: 1
                        pattern: ^[!-~]+$
                        type: string
                      maxItems: 32
                      type: array
                    allowedMethods:
                      description: HTTP methods.
                      items:
                        description: An HTTP method.
                        enum:
                        - GET
                        - HEAD
                        - PUT
                        - POST
                        - DELETE
                        type: string
                      maxItems: 5
                      minItems: 1
                      type: array
                    allowedOrigins:
                      description: Origins such as `https://app.example`, without a path. Each can contain one `*`.
                      items:
                        maxLength: 256
                        minLength: 1
                        pattern: ^[!-~]+$
                        type: string
                      maxItems: 32
                      minItems: 1
                      type: array
                    exposeHeaders:
                      description: Response headers that scripts may read, such as `ETag`.
                      items:
                        maxLength: 64
                        minLength: 1
                        pattern: ^[!-~]+$
                        type: string
                      maxItems: 32
                      type: array
                    maxAgeSeconds:
                      description: How long browsers may cache the response to a preflight.
                      format: int32
                      maximum: 31536000.0
                      minimum: 0.0
                      nullable: true
                      type: integer
                  required:
                  - allowedMethods
                  - allowedOrigins
                  type: object
                maxItems: 16
                type: array
              defaultUser:
                description: |-
                  `false` leaves only the keys of `users`: it revokes the default user's read-write key, and deletes the Secrets
                  `BUCKET-credentials` and `bucket-BUCKET`. Defaults to `true`.
                nullable: true
                type: boolean
              deletionPolicy:
                description: What happens to a bucket when its resource is deleted.
                enum:
                - Delete
                - Retain
                nullable: true
                type: string
              encryption:
                description: Encrypts new objects by default. `{}` selects SSE-S3.
                nullable: true
                properties:
                  kmsKey:
                    description: >-
                      Selects SSE-KMS with this key of the namespace's tenant (`cairn admin kms
                      create`). Without it, objects use SSE-S3.
                    maxLength: 128
                    minLength: 1
                    nullable: true
                    pattern: ^[A-Za-z0-9._-]+$
                    type: string
                type: object
                x-kubernetes-validations:
                - message: >-
                    kmsKey has no value, and its absence would widen access or drop a protection.
                    Give it one, or remove the field
                  rule: size(dyn(self)) == size([has(self.kmsKey)].filter(found, found))
              lifecycle:
                description: >-
                  Lifecycle rules, which delete old objects, versions and uploads. An empty list
                  removes all rules.
                items:
                  description: A lifecycle rule. It deletes data.
                  properties:
                    abortUploadDays:
                      description: Aborts an incomplete multipart upload this many days after it was started.
                      format: int32
                      maximum: 36500.0
                      minimum: 1.0
                      type: integer
                    expireDays:
                      description: >-
                        Deletes an object this many days after it was written. In a versioned bucket,
                        it becomes a noncurrent version.
                      format: int32
                      maximum: 36500.0
                      minimum: 1.0
                      type: integer
                    keepNoncurrentVersions:
                      description: >-
                        Exempts this many of each object's newest noncurrent versions from
                        `noncurrentExpireDays`.
                      format: int32
                      maximum: 100.0
                      minimum: 1.0
                      nullable: true
                      type: integer
                    noncurrentExpireDays:
                      description: Deletes a version this many days after it was overwritten or deleted.
                      format: int32
                      maximum: 36500.0
                      minimum: 1.0
                      type: integer
                    noncurrentTransition:
                      description: >-
                        Moves a version to another storage class, counted from when it was overwritten
                        or deleted.
                      properties:
                        days:
                          description: The days until the change. They must be fewer than those until the expiration.
                          format: int32
                          maximum: 36500.0
                          minimum: 0.0
                          type: integer
                        storageClass:
                          description: The new class.
                          enum:
                          - STANDARD_IA
                          - INTELLIGENT_TIERING
                          - ONEZONE_IA
                          - GLACIER_IR
                          - GLACIER
                          - DEEP_ARCHIVE
                          type: string
                      required:
                      - days
                      - storageClass
                      type: object
                    prefix:
                      description: >-
                        The rule applies to the keys that start with this prefix. `""` is the whole
                        bucket.
                      maxLength: 256
                      pattern: ^[^\x00-\x1f\x7f]*$
                      type: string
                      x-kubernetes-validations:
                      - message: "a prefix is the literal start of an object key: write img/, not /img/ or img/*"
                        rule: "!self.startsWith('/') && !self.contains('*')"
                    transition:
                      description: >-
                        Moves an object to another storage class, counted from when it was written.
                        Objects below 128 KiB keep their class.
                      properties:
                        days:
                          description: The days until the change. They must be fewer than those until the expiration.
                          format: int32
                          maximum: 36500.0
                          minimum: 0.0
                          type: integer
                        storageClass:
                          description: The new class.
                          enum:
                          - STANDARD_IA
                          - INTELLIGENT_TIERING
                          - ONEZONE_IA
                          - GLACIER_IR
                          - GLACIER
                          - DEEP_ARCHIVE
                          type: string
                      required:
                      - days
                      - storageClass
                      type: object
                  required:
                  - prefix
                  type: object
                  x-kubernetes-validations:
                  - message: >-
                      a rule needs expireDays, noncurrentExpireDays, abortUploadDays, transition or
                      noncurrentTransition
                    rule: >-
                      has(self.expireDays) || has(self.noncurrentExpireDays) ||
                      has(self.abortUploadDays) || has(self.transition) || has(self.noncurrentTransition)
                  - message: keepNoncurrentVersions requires noncurrentExpireDays
                    rule: "!has(self.keepNoncurrentVersions) || has(self.noncurrentExpireDays)"
                  - message: >-
                      keepNoncurrentVersions has no value, and its absence would widen access or drop
                      a protection. Give it one, or remove the field
                    rule: >-
                      size(dyn(self)) == size([has(self.abortUploadDays), has(self.expireDays),
                      has(self.keepNoncurrentVersions), has(self.noncurrentExpireDays),
                      has(self.noncurrentTransition), has(self.prefix), has(self.transition)].filter(found, found))
                maxItems: 32
                type: array
              locking:
                description: "Enables Object Lock in compliance mode: no one can delete a version for 365 days. It cannot change after creation."
                nullable: true
                type: boolean
              lockingDefaultRetention:
                description: >-
                  With `false`, `locking` enables Object Lock without a default retention. It
                  cannot change after creation.
                nullable: true
                type: boolean
              logging:
                description: >-
                  Writes a log of the requests to this bucket into another one, in the format of
                  S3's server access logs.
                nullable: true
                properties:
                  bucket:
                    description: Another bucket of this namespace.
                    maxLength: 63
                    minLength: 3
                    type: string
                  partitionBy:
                    description: "Adds the account, the region, the bucket and a date to the keys: that of the requests, or that of the delivery."
                    enum:
                    - EventTime
                    - DeliveryTime
                    - null
                    nullable: true
                    type: string
                  prefix:
                    description: >-
                      The start of the keys of the log objects, of at most 256 characters and 512
                      bytes. Empty by default.
                    maxLength: 256
                    nullable: true
                    pattern: ^[^\x00-\x1f\x7f]*$
                    type: string
                    x-kubernetes-validations:
                    - message: "a prefix is the literal start of an object key: write img/, not /img/ or img/*"
                      rule: "!self.startsWith('/') && !self.contains('*')"
                required:
                - bucket
                type: object
              notifications:
                description: |-
                  Sends events about the bucket's objects to webhooks or Kafka topics that an administrator has defined. An empty list
                  removes all notifications.
                items:
                  description: Sends events to a remote.
                  properties:
                    events:
                      description: >-
                        S3's names of the event types. Defaults to `s3:ObjectCreated:*` and
                        `s3:ObjectRemoved:*`.
                      items:
                        type: string
                      maxItems: 16
                      minItems: 1
                      nullable: true
                      type: array
                    prefix:
                      description: Only keys that start with this.
                      maxLength: 256
                      nullable: true
                      pattern: ^[^\x00-\x1f\x7f]*$
                      type: string
                      x-kubernetes-validations:
                      - message: "a prefix is the literal start of an object key: write img/, not /img/ or img/*"
                        rule: "!self.startsWith('/') && !self.contains('*')"
                    remote:
                      description: >-
                        The name of a webhook or Kafka remote that the namespace's tenant may use
                        (`cairn admin remote list`).
                      maxLength: 63
                      minLength: 1
                      pattern: ^[A-Za-z0-9._-]+$
                      type: string
                    suffix:
                      description: Only keys that end with this.
                      maxLength: 256
                      nullable: true
                      type: string
                  required:
                  - remote
                  type: object
                  x-kubernetes-validations:
                  - message: >-
                      events or prefix or suffix has no value, and its absence would widen access or
                      drop a protection. Give it one, or remove the field
                    rule: >-
                      size(dyn(self)) == size([has(self.events), has(self.prefix), has(self.remote),
                      has(self.suffix)].filter(found, found))
                maxItems: 16
                type: array
              objectOwnership:
                description: "`ObjectWriter` and `BucketOwnerPreferred` enable ACLs, so that read-write keys can make objects public."
                enum:
                - BucketOwnerEnforced
                - BucketOwnerPreferred
                - ObjectWriter
                - null
                nullable: true
                type: string
              public:
                description: >-
                  Objects that anonymous clients may download from `status.publicURL`. It never
                  overrides a Deny or Block Public Access.
                properties:
                  prefixes:
                    description: |-
                      Anyone can download the objects whose keys start with one of these prefixes, but cannot list them. `""` is the whole
                      bucket. An empty list removes all public prefixes.
                    items:
                      description: The start of an object key, such as `img/`.
                      maxLength: 256
                      pattern: ^[^\x00-\x1f\x7f]*$
                      type: string
                      x-kubernetes-validations:
                      - message: "a prefix is the literal start of an object key: write img/, not /img/ or img/*"
                        rule: "!self.startsWith('/') && !self.contains('*')"
                    maxItems: 32
                    type: array
                required:
                - prefixes
                type: object
              publicRead:
                description: >-
                  With `true`, anyone can download every object from `status.publicURL`, but
                  cannot list the bucket.
                type: boolean
              quota:
                description: Limits on the bucket's size and object count. Unlimited if unset.
                properties:
                  objects:
                    description: Maximum number of objects.
                    format: int64
                    minimum: 0.0
                    nullable: true
                    type: integer
                  size:
                    description: >-
                      Maximum size of all versions and incomplete multipart uploads, as a quantity
                      such as `10Gi`.
                    maxLength: 30
                    nullable: true
                    type: string
                    x-kubernetes-validations:
                    - message: expected a quantity such as 10Gi
                      rule: >-
                        isQuantity(self) &&
                        self.matches('^[0-9.]+([kMGTPE]|[KMGTPE]i|[eE][+]?[0-9]+)?$')
                type: object
                x-kubernetes-validations:
                - message: >-
                    objects or size has no value, and its absence would widen access or drop a
                    protection. Give it one, or remove the field
                  rule: >-
                    size(dyn(self)) == size([has(self.objects), has(self.size)].filter(found,
                    found))
              replication:
                description: Keeps a copy in a bucket of another S3 service. It enables versioning.
                nullable: true
                properties:
                  bucket:
                    description: A versioned bucket of the remote that the namespace's tenant may use.
                    maxLength: 63
                    minLength: 3
                    type: string
                  deleteMarkers:
                    description: Whether delete markers are replicated. Defaults to `true`.
                    nullable: true
                    type: boolean
                  existingObjects:
                    description: >-
                      Whether the versions that the bucket already has are replicated. Defaults to
                      `true`.
                    nullable: true
                    type: boolean
                  prefix:
                    description: Only keys that start with this.
                    maxLength: 256
                    nullable: true
                    pattern: ^[^\x00-\x1f\x7f]*$
                    type: string
                    x-kubernetes-validations:
                    - message: "a prefix is the literal start of an object key: write img/, not /img/ or img/*"
                      rule: "!self.startsWith('/') && !self.contains('*')"
                  remote:
                    description: The name of an S3 remote (`cairn admin remote list`).
                    maxLength: 63
                    minLength: 1
                    pattern: ^[A-Za-z0-9._-]+$
                    type: string
                required:
                - bucket
                - remote
                type: object
                x-kubernetes-validations:
                - message: >-
                    deleteMarkers or existingObjects or prefix has no value, and its absence would
                    widen access or drop a protection. Give it one, or remove the field
                  rule: >-
                    size(dyn(self)) == size([has(self.bucket), has(self.deleteMarkers),
                    has(self.existingObjects), has(self.prefix), has(self.remote)].filter(found, found))
              retention:
                description: |-
                  Enables Object Lock with this default retention. A change applies only to new versions. Without the field, the bucket
                  keeps its Object Lock and its default retention.
                nullable: true
                properties:
                  days:
                    description: How long each new version is locked.
                    format: int32
                    maximum: 36500.0
                    minimum: 1.0
                    type: integer
                  mode:
                    description: >-
                      With `COMPLIANCE`, no one can delete a version early. With `GOVERNANCE`, a key
                      that administers the bucket can.
                    enum:
                    - COMPLIANCE
                    - GOVERNANCE
                    type: string
                required:
                - days
                - mode
                type: object
              schedulingClass:
                description: Has no effect. In Cozystack, it places the pods of the web interface.
                type: string
              serviceAccounts:
                description: >-
                  Service accounts in this namespace whose pods may use the bucket, through the
                  roles in `status.roleARNs`.
                items:
                  description: A service account in the Bucket's namespace.
                  properties:
                    name:
                      description: The name of the service account.
                      maxLength: 253
                      pattern: ^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$
                      type: string
                    prefix:
                      description: Restricts it to the objects whose keys start with this prefix.
                      maxLength: 256
                      minLength: 1
                      nullable: true
                      pattern: ^[^\x00-\x1f\x7f]*$
                      type: string
                      x-kubernetes-validations:
                      - message: "a prefix is the literal start of an object key: write img/, not /img/ or img/*"
                        rule: "!self.startsWith('/') && !self.contains('*')"
                    readonly:
                      default: false
                      description: Restricts it to reading and listing.
                      nullable: true
                      type: boolean
                  required:
                  - name
                  type: object
                  x-kubernetes-validations:
                  - message: >-
                      prefix or readonly has no value, and its absence would widen access or drop a
                      protection. Give it one, or remove the field
                    rule: >-
                      size(dyn(self)) == size([has(self.name), has(self.prefix),
                      has(self.readonly)].filter(found, found))
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              storagePool:
                description: >-
                  The store that holds the bucket. If set, it must match the operator's storage
                  pool.
                type: string
              ui:
                description: Has no effect. In Cozystack, it deploys a web interface.
                type: boolean
              users:
                additionalProperties:
                  description: An additional user of a bucket.
                  properties:
                    prefix:
                      description: >-
                        Restricts the user to the objects whose keys start with this prefix. Changing
                        this issues a new access key.
                      maxLength: 256
                      minLength: 1
                      nullable: true
                      pattern: ^[^\x00-\x1f\x7f]*$
                      type: string
                      x-kubernetes-validations:
                      - message: "a prefix is the literal start of an object key: write img/, not /img/ or img/*"
                        rule: "!self.startsWith('/') && !self.contains('*')"
                    readonly:
                      default: false
                      description: >-
                        Restricts the user to reading and listing. Changing this issues a new access
                        key.
                      nullable: true
                      type: boolean
                  type: object
                  x-kubernetes-validations:
                  - message: >-
                      prefix or readonly has no value, and its absence would widen access or drop a
                      protection. Give it one, or remove the field
                    rule: >-
                      size(dyn(self)) == size([has(self.prefix), has(self.readonly)].filter(found,
                      found))
                description: >-
                  Additional users by name. Each gets its own access key in the Secret
                  `BUCKET-USER-credentials`.
                maxProperties: 64
                type: object
              versioning:
                description: |-
                  `true` enables versioning. `false` suspends it and keeps existing versions. If unset, the bucket's setting stays as it is,
                  and a new bucket is unversioned.
                nullable: true
                type: boolean
              website:
                description: Serves the public objects as a static website at `status.websiteURL`.
                properties:
                  errorDocument:
                    description: The key of the object that is the body of error responses, such as `404.html`.
                    maxLength: 256
                    minLength: 1
                    nullable: true
                    pattern: ^[^/\x00-\x1f\x7f][^\x00-\x1f\x7f]*$
                    type: string
                  indexDocument:
                    description: >-
                      The name, without a `/`, that is appended to a path that ends with `/`.
                      Defaults to `index.html`.
                    maxLength: 256
                    minLength: 1
                    nullable: true
                    pattern: ^[^/\x00-\x1f\x7f]*$
                    type: string
                type: object
            type: object
            x-kubernetes-validations:
            - message: "locking requires versioning: omit versioning or set it to true"
              rule: "!has(self.locking) || !self.locking || !has(self.versioning) || self.versioning"
            - message: locking cannot be changed after the bucket is created
              rule: (has(oldSelf.locking) && oldSelf.locking) == (has(self.locking) && self.locking)
            - message: lockingDefaultRetention cannot be changed after the bucket is created
              rule: >-
                (!has(oldSelf.lockingDefaultRetention) || oldSelf.lockingDefaultRetention) ==
                (!has(self.lockingDefaultRetention) || self.lockingDefaultRetention) ||
                !has(self.locking) || !self.locking
            - message: "retention requires versioning: omit versioning or set it to true"
              rule: "!has(self.retention) || !has(self.versioning) || self.versioning"
            - message: "locking has a fixed retention: set either locking or retention"
              rule: "!has(self.retention) || !has(self.locking) || !self.locking || (has(self.lockingDefaultRetention) && !self.lockingDefaultRetention)"
            - message: "replication requires versioning: omit versioning or set it to true"
              rule: "!has(self.replication) || !has(self.versioning) || self.versioning"
            - message: "publicRead decides for the whole bucket: set either publicRead or public"
              rule: "!has(self.publicRead) || !has(self.public)"
            - message: "defaultUser: false requires at least one entry in users"
              rule: "!has(self.defaultUser) || self.defaultUser || (has(self.users) && size(self.users) > 0)"
            - message: >-
                defaultUser or deletionPolicy or encryption or locking or
                lockingDefaultRetention or logging or objectOwnership or replication or retention or versioning has no
                value, and its absence would widen access or drop a protection. Give it one, or
                remove the field
              rule: >-
                size(dyn(self)) == size([has(self.cors), has(self.defaultUser),
                has(self.deletionPolicy), has(self.encryption), has(self.lifecycle), has(self.locking),
                has(self.lockingDefaultRetention), has(self.logging), has(self.notifications),
                has(self.objectOwnership), has(self.public), has(self.publicRead), has(self.quota),
                has(self.replication), has(self.retention), has(self.schedulingClass),
                has(self.serviceAccounts), has(self.storagePool), has(self.ui), has(self.users),
                has(self.versioning), has(self.website)].filter(found, found))
          status:
            description: The observed state of the bucket.
            nullable: true
            properties:
              applied:
                additionalProperties:
                  type: string
                description: >-
                  The fields that the operator has applied and will remove again. The values are
                  opaque.
                type: object
              bucketName:
                description: Name of the bucket at that endpoint.
                nullable: true
                type: string
              conditions:
                description: |-
                  `Ready`: a request with each user's key succeeded. `CredentialsReady`: every user has a Secret. `CozystackSecretsReady`:
                  the per-user Secrets for Cozystack are up to date. `Configured`: the bucket's configurations and roles match the spec.
                  `QuotaExceeded`: the bucket has reached its quota. `Stalled`: the operator cannot continue until you change something.
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed.  If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              endpoint:
                description: URL of the S3 endpoint.
                nullable: true
                type: string
              observedGeneration:
                description: The generation of the resource that this status describes.
                format: int64
                nullable: true
                type: integer
              publicURL:
                description: >-
                  The URL under which anonymous clients find the bucket's public objects. Append
                  an object's key.
                nullable: true
                type: string
              roleARNs:
                additionalProperties:
                  type: string
                description: The value of `AWS_ROLE_ARN` for each service account.
                type: object
              usage:
                description: The bucket's object count and size.
                nullable: true
                properties:
                  bytes:
                    description: Size in bytes, including all versions and incomplete multipart uploads.
                    format: int64
                    type: integer
                  objects:
                    description: Number of objects.
                    format: int64
                    type: integer
                  observed:
                    description: When the usage was measured.
                    format: date-time
                    type: string
                  size:
                    description: The size in human-readable form.
                    type: string
                required:
                - bytes
                - objects
                - observed
                - size
                type: object
              websiteURL:
                description: The URL of the bucket's website.
                nullable: true
                type: string
            type: object
        title: Bucket
        type: object
        x-kubernetes-validations:
        - message: a bucket name must have 3 to 63 characters
          rule: self.metadata.name.size() >= 3 && self.metadata.name.size() <= 63
    served: true
    storage: true
    subresources:
      status: {}
