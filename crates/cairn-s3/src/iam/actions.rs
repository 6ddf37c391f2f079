//! The actions on users, groups and managed policies. One handler serves an action for each kind that has it.

use cairn_store::api::Author;
use cairn_store::entities::{Edit, Entity, Refusal};
use cairn_types::records::EntityKind::{self, Group, Policy, User};
use cairn_types::records::{EntityId, EntityRecord, PolicyDocument};

use super::Call;
use super::parameters::Paging;
use super::xml::{self, Content, Items};
use crate::error::{S3Error, S3Result, code};
use crate::sts::invalid;

/// The kinds of credentials that no user of Cairn has. Each entry is the action that lists them and the element of its result.
/// These actions return an empty list, because Terraform calls them before it deletes a user.
const ABSENT_CREDENTIALS: [(&str, &str); 5] = [
    ("ListMFADevices", "MFADevices"),
    ("ListVirtualMFADevices", "VirtualMFADevices"),
    ("ListSSHPublicKeys", "SSHPublicKeys"),
    ("ListSigningCertificates", "Certificates"),
    ("ListServiceSpecificCredentials", "ServiceSpecificCredentials"),
];

/// The position of an entity in a list: the text by which the list is sorted, and which a page's marker holds.
fn position(entity: &Entity) -> String {
    entity.record.name.to_ascii_lowercase()
}

/// The position of a policy's version in a list. As on AWS, the newest comes first.
fn version_position(version: &PolicyDocument) -> String {
    // A version is named `v1`, `v2` and so on. The complement of its number sorts in descending order.
    let number: u32 = version.name[1..].parse().unwrap_or(0);
    format!("{:08x}", !number)
}

/// Returns the name in `arn:aws:iam::ACCOUNT:policy/[PATH/]NAME`.
fn policy_name_in(arn: &str) -> Option<&str> {
    let (_account, path_and_name) = arn.strip_prefix("arn:aws:iam::")?.split_once(":policy/")?;
    path_and_name.rsplit('/').next()
}

impl Call<'_> {
    pub(super) async fn execute(&mut self, author: &Author, action: &str) -> S3Result<Content> {
        let kind = [User, Group].into_iter().find(|kind| action.contains(xml::element(*kind))).unwrap_or(Policy);
        match action {
            "CreateUser" | "CreateGroup" | "CreatePolicy" => self.create(author, kind).await,
            "DeleteUser" | "DeleteGroup" | "DeletePolicy" => self.delete(author, kind).await,
            // `finish` succeeds only if no parameter is left, so the request names no user and asks about its caller.
            "GetUser" if self.key.user.is_none() && self.parameters.finish().is_ok() => Ok(Content::root_user(self.key)),
            "GetUser" => self.named_user().await.map(Content::entity),
            "GetPolicy" => self.subject(kind).await.map(Content::entity),
            "GetGroup" => self.get_group().await,
            "ListUsers" | "ListGroups" | "ListPolicies" => self.list(kind).await,
            "ListGroupsForUser" => self.list_links(User, Group).await,
            "ListAttachedUserPolicies" | "ListAttachedGroupPolicies" => self.list_links(kind, Policy).await,
            "ListEntitiesForPolicy" => self.list_attachments().await,
            "ListUserPolicies" | "ListGroupPolicies" | "ListPolicyVersions" => self.list_documents(kind).await,
            "GetUserPolicy" | "GetGroupPolicy" | "GetPolicyVersion" => self.get_document(kind).await,
            "ListUserTags" | "ListPolicyTags" => self.list_tags(kind).await,
            "CreateAccessKey" => self.create_key(author).await,
            "ListAccessKeys" => self.list_keys().await,
            "UpdateAccessKey" => self.update_key(author).await,
            "DeleteAccessKey" => self.delete_key(author).await,
            "GetAccessKeyLastUsed" => self.last_use().await,
            "GetLoginProfile" | "DeleteLoginProfile" => Err(Refusal::Missing.because("No user has a login profile.").into()),
            _ => self.edit(author, kind, action).await,
        }
    }

    /// Executes an action that changes an existing entity. Any other action is unsupported, or has nothing to list.
    async fn edit(&mut self, author: &Author, kind: EntityKind, action: &str) -> S3Result<Content> {
        let parameters = &mut self.parameters;
        let edits = match action {
            "UpdateUser" | "UpdateGroup" => {
                let rename =
                    parameters.optional(&format!("New{}Name", xml::element(kind)))?.map(|name| Edit::Rename(name.into()));
                let relocate = parameters.optional("NewPath")?.map(|path| Edit::Move(path.into()));
                rename.into_iter().chain(relocate).collect()
            }
            "AddUserToGroup" => vec![Edit::Link(Group, parameters.owned("GroupName")?)],
            "RemoveUserFromGroup" => vec![Edit::Unlink(Group, parameters.owned("GroupName")?)],
            "AttachUserPolicy" | "AttachGroupPolicy" => vec![Edit::Link(Policy, self.policy().await?.record.name)],
            "DetachUserPolicy" | "DetachGroupPolicy" => vec![Edit::Unlink(Policy, self.policy().await?.record.name)],
            "PutUserPolicy" | "PutGroupPolicy" => {
                vec![Edit::PutInline(parameters.owned("PolicyName")?, parameters.owned("PolicyDocument")?)]
            }
            "DeleteUserPolicy" | "DeleteGroupPolicy" => vec![Edit::DeleteDocument(parameters.owned("PolicyName")?)],
            "CreatePolicyVersion" => {
                vec![Edit::AddVersion(parameters.owned("PolicyDocument")?, parameters.flag("SetAsDefault")?)]
            }
            "DeletePolicyVersion" => vec![Edit::DeleteDocument(parameters.owned("VersionId")?)],
            "SetDefaultPolicyVersion" => vec![Edit::SetDefault(parameters.owned("VersionId")?)],
            "TagUser" | "TagPolicy" => vec![Edit::Tag(parameters.tags()?)],
            "UntagUser" | "UntagPolicy" => vec![Edit::Untag(parameters.members("TagKeys", ""))],
            _ => return absent_or_unsupported(action),
        };
        let name = if kind == Policy { self.policy().await?.record.name } else { self.parameters.name(kind)?.to_owned() };
        self.parameters.finish()?;
        let added = self.entities.edit(author, kind, &name, &edits, self.now).await?.record.documents.pop();
        Ok(match added {
            Some(added) if action == "CreatePolicyVersion" => {
                Content::of(move |writer| xml::within(writer, "PolicyVersion", |writer| xml::version(writer, &added)))
            }
            _ => Content::empty(),
        })
    }

    /// Consumes `PolicyArn`.
    async fn policy(&mut self) -> S3Result<Entity> {
        let arn = self.parameters.required("PolicyArn")?;
        let name =
            policy_name_in(arn).ok_or_else(|| invalid("PolicyArn must have the form arn:aws:iam::ACCOUNT:policy/NAME."))?;
        let found = self.entities.find(Policy, name).await?;
        if !found.arn().eq_ignore_ascii_case(arn) {
            return Err(Refusal::Missing.because(format!("No policy has this ARN. That of {name} is {}.", found.arn())).into());
        }
        Ok(found)
    }

    /// Consumes the last parameter, which names the entity that the action is about.
    async fn subject(&mut self, kind: EntityKind) -> S3Result<Entity> {
        let found = match kind {
            Policy => self.policy().await?,
            _ => self.entities.find(kind, self.parameters.name(kind)?).await?,
        };
        self.parameters.finish().map(|()| found)
    }

    async fn create(&mut self, author: &Author, kind: EntityKind) -> S3Result<Content> {
        let mut record = EntityRecord::new(kind, self.parameters.name(kind)?, self.key.account, self.now);
        let mut edits = vec![Edit::Move(self.parameters.optional("Path")?.unwrap_or("/").into())];
        if kind != Group {
            edits.push(Edit::Tag(self.parameters.tags()?));
        }
        if kind == Policy {
            record.description = self.parameters.optional("Description")?.unwrap_or_default().into();
            edits.push(Edit::AddVersion(self.parameters.owned("PolicyDocument")?, true));
        }
        self.parameters.finish()?;
        Ok(Content::entity(self.entities.create(author, record, &edits).await?))
    }

    /// Deletes an entity. As on AWS, nothing is deleted or detached with it, so the client must do that first.
    async fn delete(&mut self, author: &Author, kind: EntityKind) -> S3Result<Content> {
        let found = self.subject(kind).await?;
        let EntityRecord { name, links, documents, .. } = &found.record;
        let obstacle = match kind {
            Policy if documents.len() > 1 => Some("versions besides the default. Delete them first."),
            Policy => None,
            _ if !documents.is_empty() => Some("inline policies. Delete them first."),
            _ => match links.first() {
                Some((Group, _)) => Some("groups. Leave them first."),
                Some(_) => Some("attached policies. Detach them first."),
                None => None,
            },
        };
        if let Some(obstacle) = obstacle {
            return Err(Refusal::InUse.because(format!("The {kind} {name} has {obstacle}")).into());
        }
        self.entities.replace(author, &found, None).await?;
        Ok(Content::empty())
    }

    /// Reads from the marker on, until it has a page of the entities that are wanted and knows whether more follow.
    async fn scan(
        &self,
        kind: EntityKind,
        linked_to: Option<EntityId>,
        paging: Paging<'_>,
        is_wanted: impl Fn(&Entity) -> bool,
    ) -> S3Result<Vec<Entity>> {
        let mut wanted = Vec::new();
        let mut after = paging.marker.map(str::to_owned);
        loop {
            let page = self.entities.list(kind, linked_to, after, paging.limit.max(100) + 1).await?;
            after = page.entries.last().map(position);
            wanted.extend(page.entries.into_iter().filter(&is_wanted));
            if wanted.len() > paging.limit as usize || !page.is_truncated {
                return Ok(wanted);
            }
        }
    }

    async fn list(&mut self, kind: EntityKind) -> S3Result<Content> {
        let paging = self.parameters.paging()?;
        let prefix = self.parameters.optional("PathPrefix")?.unwrap_or_default();
        let mut scope = "Local";
        let mut only_attached = false;
        if kind == Policy {
            scope = self.parameters.choice("Scope", &["All", "AWS", "Local"])?.unwrap_or("All");
            only_attached = self.parameters.flag("OnlyAttached")?;
            self.parameters.choice("PolicyUsageFilter", &["PermissionsPolicy"])?;
        }
        self.parameters.finish()?;
        let is_wanted = |found: &Entity| found.record.path.starts_with(prefix) && (found.incoming_links > 0 || !only_attached);
        let mut all = if scope == "AWS" { Vec::new() } else { self.scan(kind, None, paging, is_wanted).await? };
        if scope != "Local" {
            all.extend(self.entities.built_in().await?.into_iter().filter(is_wanted));
        }
        let name = match kind {
            User => "Users",
            Group => "Groups",
            Policy => "Policies",
        };
        Ok(Items::page(all, paging, position).content(name, xml::entity))
    }

    async fn get_group(&mut self) -> S3Result<Content> {
        let paging = self.parameters.paging()?;
        let group = self.subject(Group).await?;
        let users = Items::page(self.scan(User, Some(group.id), paging, |_| true).await?, paging, position);
        let group = Content::entity(group).write;
        let users = users.content("Users", xml::entity).write;
        Ok(Content::of(move |writer| {
            group(writer);
            users(writer);
        }))
    }

    /// Lists the groups or the attached policies of an entity.
    async fn list_links(&mut self, kind: EntityKind, target: EntityKind) -> S3Result<Content> {
        let paging = self.parameters.paging()?;
        let prefix = self.parameters.optional("PathPrefix")?.unwrap_or_default();
        let ids = self.subject(kind).await?.record.linked(target).collect();
        let mut linked = self.entities.by_ids(ids).await?;
        linked.retain(|found| found.record.path.starts_with(prefix));
        let linked = Items::page(linked, paging, position);
        Ok(match target {
            Group => linked.content("Groups", xml::entity),
            _ => linked.content("AttachedPolicies", |writer, policy| {
                writer.text("PolicyName", &policy.record.name);
                writer.text("PolicyArn", &policy.arn());
            }),
        })
    }

    /// Lists the groups that have a policy attached, and then the users. A marker is `KIND/NAME`.
    async fn list_attachments(&mut self) -> S3Result<Content> {
        let paging = self.parameters.paging()?;
        let prefix = self.parameters.optional("PathPrefix")?.unwrap_or_default();
        let only =
            self.parameters.choice("EntityFilter", &["User", "Group", "Role", "LocalManagedPolicy", "AWSManagedPolicy"])?;
        self.parameters.choice("PolicyUsageFilter", &["PermissionsPolicy"])?;
        let policy = self.subject(Policy).await?;
        let mut all = Vec::new();
        for kind in [Group, User] {
            if only.is_some_and(|only| only != xml::element(kind)) {
                continue;
            }
            let marker = paging.marker.and_then(|marker| marker.strip_prefix(kind.noun())?.strip_prefix('/'));
            let is_wanted = |found: &Entity| found.record.path.starts_with(prefix);
            all.extend(self.scan(kind, Some(policy.id), Paging { marker, ..paging }, is_wanted).await?);
        }
        let page = Items::page(all, paging, |found| format!("{}/{}", found.record.kind, position(found)));
        Ok(Content::of(move |writer| {
            for (name, kind) in [("PolicyGroups", Some(Group)), ("PolicyUsers", Some(User)), ("PolicyRoles", None)] {
                xml::members(writer, name, page.items.iter().filter(|found| Some(found.record.kind) == kind), xml::name_and_id);
            }
            page.write_marker(writer);
        }))
    }

    async fn list_documents(&mut self, kind: EntityKind) -> S3Result<Content> {
        let paging = self.parameters.paging()?;
        let EntityRecord { documents, .. } = self.subject(kind).await?.record;
        if kind != Policy {
            let page = Items::page(documents, paging, |inline| inline.name.to_ascii_lowercase());
            return Ok(page.content("PolicyNames", |writer, inline| writer.content(&inline.name)));
        }
        Ok(Items::page(documents, paging, version_position).content("Versions", xml::version))
    }

    async fn get_document(&mut self, kind: EntityKind) -> S3Result<Content> {
        let wanted = self.parameters.required(if kind == Policy { "VersionId" } else { "PolicyName" })?;
        let EntityRecord { name, documents, .. } = self.subject(kind).await?.record;
        let found = documents.into_iter().find(|document| document.name.eq_ignore_ascii_case(wanted));
        let found = found.ok_or_else(|| Refusal::Missing.because(format!("The {kind} {name} has no document {wanted:.128}.")))?;
        Ok(Content::of(move |writer| {
            if kind == Policy {
                return xml::within(writer, "PolicyVersion", |writer| {
                    xml::document(writer, "Document", &found);
                    xml::version(writer, &found);
                });
            }
            writer.text(&format!("{}Name", xml::element(kind)), &name);
            writer.text("PolicyName", &found.name);
            xml::document(writer, "PolicyDocument", &found);
        }))
    }

    async fn list_tags(&mut self, kind: EntityKind) -> S3Result<Content> {
        let paging = self.parameters.paging()?;
        let tags = self.subject(kind).await?.record.tags;
        Ok(Items::page(tags, paging, |(key, _)| key.clone()).content("Tags", xml::tag))
    }
}

fn absent_or_unsupported(action: &str) -> S3Result<Content> {
    if let Some((_, list)) = ABSENT_CREDENTIALS.iter().find(|(name, _)| *name == action) {
        return Ok(Items::<()> { items: Vec::new(), marker: None }.content(list, |_, ()| {}));
    }
    let advice =
        if action.contains("Role") || action.contains("Provider") { " For roles, see `cairn admin role --help`." } else { "" };
    let message =
        format!("Cairn does not support the IAM action {action}. It has users, access keys, groups and policies.{advice}");
    Err(S3Error::with_message(&code::INVALID_ACTION, message))
}
