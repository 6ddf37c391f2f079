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
          spec:
            default: {}
            description: The desired state of the bucket. All fields are optional.
            properties:
              deletionPolicy:
                description: What happens to a bucket when its resource is deleted.
                enum:
                - Delete
                - Retain
                type: string
              locking:
                description: "Enables Object Lock in compliance mode: no one can delete a version for 365 days. It cannot change after creation."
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
              storagePool:
                description: >-
                  The store that holds the bucket. If set, it must match the operator's storage
                  pool.
                type: string
              users:
                additionalProperties:
                  description: An additional user of a bucket.
                  properties:
                    readonly:
                      default: false
                      description: >-
                        Restricts the user to reading and listing. Changing this issues a new access
                        key.
                      type: boolean
                  type: object
                description: >-
                  Additional users by name. Each gets its own access key in the Secret
                  `BUCKET-USER-credentials`.
                maxProperties: 64
                type: object
              versioning:
                description: |-
                  `true` enables versioning. `false` suspends it and keeps existing versions. If unset, the bucket's setting stays as it is,
                  and a new bucket is unversioned.
                type: boolean
            type: object
            x-kubernetes-validations:
            - message: "locking requires versioning: omit versioning or set it to true"
              rule: "!has(self.locking) || !self.locking || !has(self.versioning) || self.versioning"
            - message: locking cannot be changed after the bucket is created
              rule: (has(oldSelf.locking) && oldSelf.locking) == (has(self.locking) && self.locking)
          status:
            description: The observed state of the bucket.
            nullable: true
            properties:
              bucketName:
                description: Name of the bucket at that endpoint.
                nullable: true
                type: string
              conditions:
                description: |-
                  `Ready`: a request with each user's key succeeded. `CredentialsReady`: every user has a Secret. `CozystackSecretsReady`:
                  the per-user Secrets for Cozystack are up to date. `QuotaExceeded`: the bucket has reached its quota. `Stalled`: the
                  operator cannot continue until you change something.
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
